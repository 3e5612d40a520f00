#!/usr/bin/env bash
# Runs a server, or a client that succeeds if it is served. Usage: programs.sh FUNCTION [ARGUMENT...]
#
# The test sets SERVER, and for a client its address SOURCE and a free NUMBER. It runs this script in a new directory, and in network
# and PID namespaces that end all of its processes.
set -euo pipefail
apps=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/tools/apps
libraries=$apps/usr/lib/$(uname -m)-linux-gnu
PATH=$apps/usr/sbin:$apps/usr/bin:$apps/bin:$PATH
port=$((5300 + ${NUMBER:-0}))
case $SERVER in *:*) family=6 type=AAAA ;; *) family=4 type=A ;; esac

wait_for_port() { until ss -Hlnu sport = "$1" | grep -q .; do sleep 0.1; done; }

# The server is the resolvers' root, so they ask nobody else.
write_zone() {
  printf '%s\n' '. 3600 NS ns.' "ns. 3600 $type $SERVER" | tee hints >zone
  printf '%s\n' '. 3600 SOA ns. admin. 1 3600 600 86400 60' '*.shop. 3600 A 192.0.2.80' >>zone
}

run_named() {
  echo "controls {}; options { directory \"$PWD\"; pid-file none; session-keyfile none; dnssec-validation no; $1 }; $2" >named.conf
  exec named -g "-$family" -n1 -c "$PWD/named.conf"
}

serve_bind() { write_zone; run_named 'recursion no; notify no;' 'zone "." { type primary; file "zone"; };'; }

serve_nsd() {
  write_zone
  cat >nsd.conf <<END
server: ip-address: $SERVER username: "" database: "" pidfile: "" xfrdfile: "" rrl-ratelimit: 0 rrl-size: 1000
  zonesdir: $PWD xfrdir: $PWD zonelistfile: $PWD/list
remote-control: control-enable: no
zone: name: "." zonefile: zone
END
  exec nsd -d -c nsd.conf
}

serve_knot() {
  write_zone
  cat >knot.conf <<END
server:
  listen: $SERVER@53
  rundir: $PWD
database:
  storage: $PWD
zone:
  - domain: .
    file: $PWD/zone
END
  exec knotd -c knot.conf
}

# The C library's defaults: two attempts of five seconds.
look_up() { dig -r +short +tries=2 +timeout=5 "$@" www.shop | grep -x 192.0.2.80; }
ask_resolver() { wait_for_port "$port"; sleep 1; look_up -p "$port" @127.0.0.1; }

ask_dig() { look_up -b "$SOURCE" "@$SERVER"; }
ask_dig_without_edns() { look_up -b "$SOURCE" +noedns "@$SERVER"; }

# Runs a program that cannot bind a source. A route for its user chooses one.
run_at_source() {
  ip route replace "$SERVER" via 10.81.0.1 src "$SOURCE" table "$port"
  ip rule add uidrange "$port-$port" table "$port"
  setpriv --reuid "$port" --{inh,ambient}-caps=+dac_override "$(command -v "$1")" "${@:2}"
}

# It has no TCP, and takes a truncated answer for an empty one.
ask_busybox() { run_at_source busybox nslookup -type=a www.shop "$SERVER" | grep 192.0.2.80; }

ask_busybox_twice() { ask_busybox || { sleep 1; ask_busybox; }; }

# It checks its server over UDP, and uses no server that fails the check.
ask_dnsdist() {
  cat >dnsdist.conf <<END
setSecurityPollSuffix("")
setLocal("127.0.0.1:$port")
newServer({address="$SERVER", source="$SOURCE", checkName="www.shop."})
END
  dnsdist --supervised --disable-syslog -C dnsdist.conf &
  wait_for_port "$port"
  sleep 4
  ask_resolver
}

ask_glibc() {
  echo "nameserver $SERVER" >resolv.conf
  unshare --mount sh -c 'mount --bind resolv.conf /etc/resolv.conf && getent -s dns ahostsv4 www.shop.'
}

ask_bind() {
  write_zone
  run_named "listen-on port $port { 127.0.0.1; }; max-cache-size 8m; empty-zones-enable no; query-source address $SOURCE;" \
    'zone "." { type hint; file "hints"; };' &
  ask_resolver
}

ask_unbound() {
  write_zone
  cat >unbound.conf <<END
server: interface: 127.0.0.1@$port username: "" chroot: "" pidfile: "" directory: $PWD use-syslog: no
  module-config: iterator root-hints: hints outgoing-interface: ${1:-$SOURCE}
END
  unbound -d -c unbound.conf &
  ask_resolver
}

# The NAT gives each query another address.
ask_unbound_farm() { ask_unbound 0.0.0.0; }

ask_powerdns() {
  write_zone
  pdns_recursor --config-dir=. --socket-dir=. --local-address=127.0.0.1 --local-port="$port" --threads=1 --hint-file=hints \
    --dnssec=off --dont-query= --security-poll-suffix= --disable-syslog --query-local-address="$SOURCE" &
  ask_resolver
}

# Both -x and the missing capability keep it from setting the clock.
run_chrony() { exec setpriv --bounding-set=-sys_time chronyd -x -d -u root "$@" 'cmdport 0' 'bindcmdaddress /' "pidfile $PWD/pid"; }
serve_chrony() { run_chrony 'local stratum 8' allow; }
# Its next poll would come after 64 s.
ask_chrony() { run_chrony -Q -t 5 "server $SERVER maxsamples 1" "bindacqaddress $SOURCE"; }

serve_rsyslog() {
  printf '%s\n' 'global(net.enableDNS="off")' 'module(load="imudp")' 'input(type="imudp" port="514")' "*.* $PWD/../messages" >conf
  exec rsyslogd -n -iNONE -M "$libraries/rsyslog" -f "$PWD/conf"
}

ask_logger() {
  logger --udp --server "$SERVER" --port 514 "from $PWD."
  timeout 3 sh -c "until grep -qsF 'from $PWD.' ../messages; do sleep 0.2; done"
}

serve_nginx() {
  echo "daemon off; master_process off; pid $PWD/pid; events {} http { access_log ${1:-off}; server { listen 80; location = / { return 200 ok; } location / { return 404; } }
    $(printf "%s_temp_path $PWD; " client_body proxy fastcgi uwsgi scgi) }" >nginx.conf
  exec nginx -e stderr -c "$PWD/nginx.conf"
}

# It delays the requests beyond $1 per second.
serve_slow_nginx() {
  truncate --size 2M large
  echo "daemon off; master_process off; pid $PWD/pid; events { worker_connections 16000; }
    http { access_log off; keepalive_requests 1000000; limit_req_zone \$server_port zone=all:1m rate=$1r/s;
      server { listen 80 backlog=4096; limit_req zone=all burst=20000; root $PWD; location /asset { empty_gif; } }
    $(printf "%s_temp_path $PWD; " client_body proxy fastcgi uwsgi scgi) }" >nginx.conf
  ulimit -n 16384
  exec nginx -e stderr -c "$PWD/nginx.conf"
}

# These clients print their score.
fetch() { timeout 10 curl -qsSf --noproxy '*' --interface "$SOURCE" "$@" >/dev/null && echo 1; }
ask_page() { fetch --parallel --parallel-immediate --parallel-max 6 "http://$SERVER/asset[1-42]"; }
ask_download() { fetch "http://$SERVER/large"; }

serve_nginx_with_log() { serve_nginx "$PWD/../access.log"; }

# Its configuration has no central API and no hub to update from, so it contacts only its own local API.
cscli() { command cscli -c ../crowdsec/config.yaml "$@"; }

serve_crowdsec() {
  local hub=$apps/usr/share/crowdsec/hub home=$PWD/../crowdsec item
  mkdir "$home"
  cd "$home"
  cp -r "$apps"/etc/crowdsec/{patterns,profiles.yaml,simulation.yaml} .
  for item in parsers/{s00-raw/syslog-logs,s01-parse/nginx-logs,s02-enrich/{dateparse-enrich,http-logs}} scenarios/http-probing; do
    install -D "$hub/${item%/*}/crowdsecurity/${item##*/}.yaml" "$item.yaml"
  done
  install -D "$hub/.index.json" hub/.index.json
  echo "{filenames: [$home/../access.log], labels: {type: nginx}}" >acquis.yaml
  touch credentials.yaml
  cat >config.yaml <<END
common: {log_media: stdout}
config_paths: {config_dir: $home, data_dir: $home, simulation_path: $home/simulation.yaml, hub_dir: $home/hub}
crowdsec_service: {acquisition_path: $home/acquis.yaml}
db_config: {type: sqlite, db_path: $home/crowdsec.db}
api:
  client: {credentials_path: $home/credentials.yaml}
  server: {listen_uri: "127.0.0.1:8080", profiles_path: $home/profiles.yaml, console_path: $home/console.yaml}
END
  cscli machines add --auto --file credentials.yaml
  cscli bouncers add sluice -o raw >../crowdsec.key
  exec crowdsec -c config.yaml
}

ask_scanner() { for path in $(seq 15); do curl -qs --noproxy '*' --max-time 3 --interface "$SOURCE" "http://$SERVER/admin$path"; done; }

serve_haproxy() {
  printf '%s\n' global 'maxconn 500' 'listen web' 'mode http' 'timeout client 50s' 'bind :::80 v4v6' \
    'http-request return status 200 content-type text/plain string ok' >haproxy.conf
  exec haproxy -db -f haproxy.conf
}

# It holds more connections than HAProxy has, and never ends a request.
ask_slowly() { ulimit -n 4096; run_at_source slowhttptest -H -c 700 -r 200 -i 5 -l 40 -p 30 -u "http://$SERVER/"; }

ask_busybox_wget() { timeout 3 busybox wget -Y off -qO- "http://$SERVER/"; }
ask_curl_behind_nat() { curl -qsSf --noproxy '*' --max-time 3 "$@" "http://$SERVER/"; }
ask_curl() { ask_curl_behind_nat --interface "$SOURCE" "$@"; }
# Only its first connection may wait for a retransmission.
ask_health_checker() { ask_curl; for _ in 1 2 3; do ask_curl --connect-timeout 0.9; done; }
ask_impatient_curl() { ask_curl --connect-timeout 0.9; }

make_certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop -keyout "$1/key" -out "$1/certificate"
}

serve_ngtcp2() {
  make_certificate .
  truncate --size 20M large
  exec gtlsserver -q --max-gso-dgrams=1 --mime-types-file=/dev/null -d . "$SERVER" 443 key certificate
}

ask_ngtcp2_download() { gtlsclient -q --exit-on-all-streams-close --download . "$SERVER" 443 https://shop/large && [ -s large ]; }
ask_ngtcp2() { gtlsclient --no-quic-dump --exit-on-all-streams-close "$SERVER" 443 https://shop/certificate 2>&1 | grep ':status: 200'; }

serve_iperf() { exec iperf3 --server; }
ask_transfer() { iperf3 --client "$SERVER" --bind "$SOURCE" --bitrate 20M "$@"; }

# The clients trust the server's certificate, and show the same one.
run_openvpn() {
  local fingerprint
  fingerprint=$(openssl x509 -in ../certificate -noout -fingerprint -sha256)
  exec openvpn --dev tun --cert ../certificate --key ../key --peer-fingerprint "${fingerprint#*=}" "$@"
}

serve_openvpn() {
  make_certificate ..
  run_openvpn --server 10.92.0.0 255.255.255.0 --topology subnet --dh none --duplicate-cn --local "$SERVER" --verb 0
}

ask_openvpn() {
  run_openvpn --client --remote "$SERVER" --local "$SOURCE" --lport "$port" --route-noexec --ifconfig-noexec >output &
  timeout 10 sh -c "until grep -q 'Initialization Sequence Completed' output; do sleep 0.2; done" || { cat output; false; }
}

private_key() { echo "$1" | openssl sha256 -binary | base64; }

start_wireguard() {
  # This mount is private, and takes the control socket.
  mount -t tmpfs tmpfs /run
  wireguard-go "wg$1"
  wg set "wg$1" private-key <(private_key "$1")
  ip link set "wg$1" up
}

serve_wireguard() {
  start_wireguard 0
  ip route add local 10.90.0.0/24 dev lo
  ip route add 10.91.0.0/24 dev wg0
  for peer in $(seq 12); do wg set wg0 peer "$(private_key "$peer" | wg pubkey)" allowed-ips "10.91.0.$peer"; done
  wg set wg0 listen-port 51820
  sleep 600
}

ask_wireguard() {
  start_wireguard "$NUMBER"
  wg set "wg$NUMBER" peer "$(private_key 0 | wg pubkey)" endpoint "$SERVER:51820" allowed-ips 10.90.0.0/24
  ip address add "10.91.0.$NUMBER" peer "10.90.0.$NUMBER" dev "wg$NUMBER"
  ping -c 1 -w 8 "10.90.0.$NUMBER"
}

serve_game() { exec python3 "${0%/*}/game.py" "$libraries/libenet.so.7" "$SERVER" "$@"; }
ask_game() { serve_game "$SOURCE"; }
ask_player() { serve_game "$SOURCE" "$1"; }

serve_coturn() { exec turnserver -n -L "$SERVER" --no-{tls,dtls,cli,auth} -m 0 --pidfile pid --db db -l stdout; }

# Two people talk through the relay for $1 seconds. The score is the share of their packets that arrive.
ask_call() {
  turnutils_uclient -y -c -L "$SOURCE" -l 160 -z 40 -n $((25 * $1)) "$SERVER" |
    awk -v sent=$((50 * $1)) -F 'tot_recv_msgs=' 'NF > 1 { received = $2 + 0 } END { print received / sent }'
}

serve_mumble() {
  printf '%s\n' database=db.sqlite logfile= "host=$SERVER" bonjour=false kdfIterations=1000 >murmur.ini
  exec murmurd -fg -ini murmur.ini
}

# As a Mumble client does, it connects by TLS and then checks with pings whether UDP works.
ask_mumble() {
  openssl s_client -bind "$SOURCE:0" -connect "$SERVER:64738" </dev/null >/dev/null
  python3 "${0%/*}/mumble_ping.py" "$SERVER" "$SOURCE"
}

# Sends the signal $2 to the server $1 once the file `outage` exists. The server is back five seconds later.
serve_with_outage() {
  "serve_$1" &
  until [ -e ../outage ]; do sleep 0.1; done
  kill "-$2" $!
  sleep 5
  kill -CONT $! || "serve_$1"
  wait
}

"$@"
