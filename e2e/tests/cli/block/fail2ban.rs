//! Tests the shipped fail2ban action with a real fail2ban server.

use std::fs;
use std::io::Write;
use std::path::Path;

use sluice_testkit::process::{Process, eventually, program};

use super::{CLIENT, Scene, WEB};
use crate::cli::fleet::{Cli, PATIENCE};
use crate::cli::run::{CliOutput, without_cli_env};

const ACTION: &str = include_str!("../../../../docs/examples/fail2ban-action.conf");

/// Writes a whole configuration with two jails. The jail `web` watches the file `web.log`.
fn configure(folder: &Path, data: &Path) {
    let (here, plugin) = (folder.display(), program("kubectl-sluice").unwrap());
    let server = format!(
        "[Definition]\nloglevel = INFO\nlogtarget = STDERR\nsyslogsocket = auto\nsocket = {here}/socket\n\
         pidfile = {here}/pid\ndbfile = None\ndbpurgeage = 1d\nallowipv6 = auto\n"
    );
    let jails = format!(
        "[DEFAULT]\nenabled = true\nbackend = polling\nusedns = no\nignoreself = false\nfilter = denied\nmaxretry = 2\n\
         findtime = 600\nlogpath = {here}/%(__name__)s.log\naction = sluice[name=%(__name__)s, sluice=\"{} --data {}\"]\n\
         [web]\nbantime = 1h\n[forever]\nbantime = -1\n",
        plugin.display(),
        data.display()
    );
    for (name, text) in [
        ("fail2ban.conf", server.as_str()),
        ("jail.conf", &jails),
        ("filter.d/denied.conf", "[Definition]\nfailregex = denied <HOST>$\ndatepattern = {^LN-BEG}EPOCH\n"),
        ("action.d/sluice.conf", ACTION),
        ("web.log", ""),
        ("forever.log", ""),
    ] {
        fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        fs::write(folder.join(name), text).unwrap();
    }
}

mod slow {
    use super::*;

    #[test]
    fn fail2ban_bans_and_unbans_through_the_action() {
        let scene = Scene::start("slfb");
        let folder = scene.directory.path().join("fail2ban");
        configure(&folder, &scene.fleet.data());
        let client = |words: &str| {
            let mut command = without_cli_env(scene.fleet.hub.command("fail2ban-client"));
            command.arg("-c").arg(&folder).args(words.split(' '));
            command
        };
        let server = Process::start("fail2ban", scene.directory.path(), client("-f start")).unwrap();
        let wait_for_entries = |count: usize| {
            let entries =
                eventually(PATIENCE, || Ok(Some(scene.blocked()).filter(|entries| entries.len() == count)));
            entries.unwrap_or_else(|error| panic!("{count} entries: {error}: {}", server.log()))
        };
        let started =
            eventually(PATIENCE, || Ok(server.log().contains("Jail 'forever' started").then_some(())));
        started.unwrap_or_else(|error| panic!("{error}: {}", server.log()));

        let mut log = fs::File::options().append(true).open(folder.join("web.log")).unwrap();
        // At its first read, fail2ban skips the lines that have no recent date.
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        log.write_all(format!("{now} denied {CLIENT}\n").repeat(2).as_bytes()).unwrap();
        let ban = wait_for_entries(1).remove(0);
        assert!(
            ban["reason"] == "fail2ban web"
                && (3_500..=3_601).contains(&ban["secondsLeft"].as_i64().unwrap()),
            "{ban}"
        );
        scene.wait_until(WEB, false);

        CliOutput::of(&mut client(&format!("set forever banip {CLIENT}"))).succeeds();
        wait_for_entries(2);
        CliOutput::of(&mut client(&format!("set web unbanip {CLIENT}"))).succeeds();
        let ban = wait_for_entries(1).remove(0);
        assert!(ban["reason"] == "fail2ban forever" && ban["expiresAt"].is_null(), "{ban}");

        // Only the flush removes a block that fail2ban does not know.
        let mut block = Cli(&scene.fleet).command("block 192.0.2.7 --reason");
        CliOutput::of(block.arg("fail2ban forever").arg("--data").arg(scene.fleet.data())).succeeds();
        CliOutput::of(&mut client("stop")).succeeds();
        wait_for_entries(0);
        scene.wait_until(WEB, true);
        assert!(!server.log().contains("ERROR"), "{}", server.log());
    }
}
