// A load generator for what redis-benchmark cannot send: different commands in one write, and to several ports.
// Each client sends a round of commands in one write, reads the replies, and sends the next round.
//
//   rounds PORT[,PORT...] CLIENTS KEYS SECONDS LINES WORD ... [, WORD ...] ...
//
// The clients are spread over the ports. LINES is the number of lines in a round's replies. Each round fills in:
//
//   {A} {B} {C}    at the start of a word: tags from different shards of a new three-shard cluster
//   __rand_int__   a random number below KEYS, another at each place, as in redis-benchmark
//   #########      the number of the round
//
// With negative SECONDS, the clients leave after that time without waiting for their replies.
// The program prints the answered rounds, their seconds, and the seconds of processor time that it used itself.
// An error reply or an absent value ends it with a failure.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

enum { SHARDS = 3, TAGS = 30000, TAG_LEN = 5, PATIENCE_MS = 30000 };
enum { PORTS_MAX = 16, CLIENTS_MAX = 5000, HOLES_MAX = 1000 };
// The kinds of holes below RANDOM are the letters of the tags.
enum { RANDOM = SHARDS, SERIAL };
static const char RANDOM_MARK[] = "__rand_int__", SERIAL_MARK[] = "#########";

static char tags[SHARDS][TAGS][TAG_LEN];
static int tag_count[SHARDS];

static char *request;
static size_t request_len;
// The places of the request that each round fills in.
static struct hole { long at; int kind; } holes[HOLES_MAX];
static int hole_count;

static double seconds_of(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void sort_tags_into_shards(void) {
    for (int number = 0; number < TAGS; number++) {
        char tag[16];
        sprintf(tag, "%0*d", TAG_LEN, number);
        unsigned crc = 0;
        for (int at = 0; at < TAG_LEN; at++) {
            crc ^= tag[at] << 8;
            for (int bit = 0; bit < 8; bit++) crc = crc << 1 ^ (crc & 0x8000 ? 0x1021 : 0);
        }
        int shard = crc % 16384 * SHARDS / 16384;
        memcpy(tags[shard][tag_count[shard]++], tag, TAG_LEN);
    }
}

static void add_hole(long at, int kind) {
    if (hole_count == HOLES_MAX) errx(2, "a round has more than %d places to fill in", HOLES_MAX);
    holes[hole_count++] = (struct hole){at, kind};
}

static void find_holes(const char *mark, int kind) {
    for (char *at = request; (at = strstr(at, mark)); at += strlen(mark)) add_hole(at - request, kind);
}

static void encode(char **words, int count) {
    FILE *out = open_memstream(&request, &request_len);
    for (int at = 0; at < count; at++) {
        int end = at;
        while (end < count && strcmp(words[end], ",")) end++;
        fprintf(out, "*%d\r\n", end - at);
        for (; at < end; at++) {
            char *word = words[at];
            if (word[0] != '{' || word[1] < 'A' || word[1] > 'C') {
                fprintf(out, "$%zu\r\n%s\r\n", strlen(word), word);
                continue;
            }
            fprintf(out, "$%zu\r\n{", strlen(word) - 1 + TAG_LEN);
            add_hole(ftell(out), word[1] - 'A');
            fprintf(out, "%*s%s\r\n", TAG_LEN, "", word + 2);
        }
    }
    fclose(out);
    find_holes(RANDOM_MARK, RANDOM);
    find_holes(SERIAL_MARK, SERIAL);
}

static void write_digits(char *place, int len, long number) {
    for (; len > 0; number /= 10) place[--len] = '0' + number % 10;
}

static void send_round(int client, long keys) {
    static long serial;
    char *drawn[SHARDS];
    int shard = random() % SHARDS, step = 1 + random() % 2;
    for (int letter = 0; letter < SHARDS; letter++, shard = (shard + step) % SHARDS)
        drawn[letter] = tags[shard][random() % tag_count[shard]];
    for (struct hole *hole = holes; hole < holes + hole_count; hole++) {
        char *place = request + hole->at;
        if (hole->kind == RANDOM) write_digits(place, strlen(RANDOM_MARK), random() % keys);
        else if (hole->kind == SERIAL) write_digits(place, strlen(SERIAL_MARK), serial);
        else memcpy(place, drawn[hole->kind], TAG_LEN);
    }
    serial++;
    if (write(client, request, request_len) != (ssize_t)request_len) err(1, "write");
}

// No value has a minus sign, so one means an error or an absent value, also inside the reply to EXEC.
static int read_lines(int client) {
    char bytes[4096];
    int len = read(client, bytes, sizeof bytes), lines = 0;
    if (len <= 0) errx(1, "the server closed a connection");
    if (memchr(bytes, '-', len)) errx(1, "the server replied:\n%.*s", len, bytes);
    for (int at = 0; at < len; at++) lines += bytes[at] == '\n';
    return lines;
}

// Waits for a reply, so that the server has accepted the connection before the clock starts.
static int connect_to(int port) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    int client = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(client, (struct sockaddr *)&address, sizeof address)) err(1, "connect to port %d", port);
    if (dprintf(client, "*1\r\n$4\r\nPING\r\n") < 0) err(1, "write");
    while (read_lines(client) == 0) {}
    return client;
}

int main(int count, char **words) {
    if (count < 7) errx(2, "usage: rounds PORT[,PORT...] CLIENTS KEYS SECONDS LINES WORD ... [, WORD ...] ...");
    int ports[PORTS_MAX], port_count = 0, client_count = atoi(words[2]), lines_each = atoi(words[5]);
    for (char *port; (port = strsep(&words[1], ","));) {
        if (port_count == PORTS_MAX) errx(2, "there are more than %d ports", PORTS_MAX);
        ports[port_count++] = atoi(port);
    }
    long keys = atol(words[3]), rounds = 0;
    double seconds = atof(words[4]);
    if (client_count < 1 || client_count > CLIENTS_MAX) errx(2, "there must be 1 to %d clients", CLIENTS_MAX);
    if (keys < 1) errx(2, "there must be a key");
    // With the numbers of the run before, a write would often change nothing.
    srandom(getpid());
    sort_tags_into_shards();
    encode(words + 6, count - 6);

    static struct client { int socket, lines; } clients[CLIENTS_MAX];
    static struct epoll_event events[CLIENTS_MAX];
    int waiting = epoll_create1(0);
    for (int at = 0; at < client_count; at++) {
        clients[at].socket = connect_to(ports[at % port_count]);
        struct epoll_event readable = {.events = EPOLLIN, .data.ptr = &clients[at]};
        if (epoll_ctl(waiting, EPOLL_CTL_ADD, clients[at].socket, &readable)) err(1, "epoll_ctl");
    }
    double begin = seconds_of(CLOCK_MONOTONIC), used_before = seconds_of(CLOCK_PROCESS_CPUTIME_ID), spent = 0;
    for (int at = 0; at < client_count; at++) send_round(clients[at].socket, keys);
    for (int busy = client_count; busy > 0;) {
        int ready = epoll_wait(waiting, events, client_count, PATIENCE_MS);
        if (ready <= 0) errx(1, "%d clients get no reply", busy);
        spent = seconds_of(CLOCK_MONOTONIC) - begin;
        for (int at = 0; at < ready; at++) {
            struct client *client = events[at].data.ptr;
            if ((client->lines += read_lines(client->socket)) < lines_each) continue;
            if (client->lines > lines_each) errx(1, "the replies have %d lines", client->lines);
            client->lines = 0;
            rounds++;
            if (spent < seconds || spent < -seconds) send_round(client->socket, keys);
            else if (seconds < 0) busy = 0;
            else busy--;
        }
    }
    printf("%ld %f %f\n", rounds, spent, seconds_of(CLOCK_PROCESS_CPUTIME_ID) - used_before);
}
