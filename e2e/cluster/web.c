// A web server for test pods, on port 8080. It answers each request with its host name and the client's address, and keeps the
// connection open. After SIGTERM it serves for three more seconds, as a server with a graceful shutdown does.
// It also answers each UDP datagram to that port with its host name.
#include <arpa/inet.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static void terminate(int signal) {
  if (signal == SIGALRM) _exit(0);
  alarm(3);
}

static void *serve(void *argument) {
  int connection = (int)(long)argument;
  struct sockaddr_in peer = {0};
  socklen_t length = sizeof peer;
  char host[65] = "", client[INET_ADDRSTRLEN], body[128], line[1024];
  gethostname(host, sizeof host - 1);
  getpeername(connection, (struct sockaddr *)&peer, &length);
  int size = snprintf(body, sizeof body, "%s %s\n", host, inet_ntop(AF_INET, &peer.sin_addr, client, sizeof client));
  FILE *requests = fdopen(connection, "r");
  while (fgets(line, sizeof line, requests))
    if (!strcmp(line, "\r\n")) dprintf(connection, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", size, body);
  fclose(requests);
  return NULL;
}

static void *answer_datagrams(void *argument) {
  int server = (int)(long)argument;
  char host[65] = "", request[64];
  gethostname(host, sizeof host - 1);
  for (;;) {
    struct sockaddr peer;
    socklen_t length = sizeof peer;
    if (recvfrom(server, request, sizeof request, 0, &peer, &length) >= 0) sendto(server, host, strlen(host), 0, &peer, length);
  }
}

int main(void) {
  signal(SIGTERM, terminate);
  signal(SIGALRM, terminate);
  signal(SIGPIPE, SIG_IGN);
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(8080)};
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  long datagrams = socket(AF_INET, SOCK_DGRAM, 0);
  // The default buffer holds only an eighth of a second of the tests' crowds, and a busy machine can pause a pod for longer.
  int buffer_bytes = 4 << 20;
  setsockopt(datagrams, SOL_SOCKET, SO_RCVBUF, &buffer_bytes, sizeof buffer_bytes);
  pthread_t thread;
  if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 1024) ||
      bind(datagrams, (struct sockaddr *)&address, sizeof address) || pthread_create(&thread, NULL, answer_datagrams, (void *)datagrams)) {
    perror("port 8080");
    return 1;
  }
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
  pthread_attr_setstacksize(&attributes, 1 << 17);
  for (;;) {
    long connection = accept(listener, NULL, NULL);
    if (connection >= 0 && pthread_create(&thread, &attributes, serve, (void *)connection)) close(connection);
  }
}
