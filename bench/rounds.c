// The load of bench/transactions; redis-benchmark cannot send MULTI and EXEC. Each of 50 clients sends a
// round of commands in one write, reads the replies, and sends the next round.
//
//   rounds PORT SECONDS LINES WORD ... [, WORD ...] ...
//
// LINES is the number of lines in a round's replies. Each round draws the tags {A}, {B} and {C} anew, from
// different shards of a new three-shard cluster. The program prints thousand rounds a second, and the share
// of a core that it used itself. An error reply ends it.
#include <arpa/inet.h>
#include <err.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { CLIENTS = 50, SHARDS = 3, TAGS = 30000, TAG_LEN = 5, WORDS_MAX = 64, PATIENCE_MS = 30000 };

static char tags[SHARDS][TAGS][TAG_LEN];
static int tag_count[SHARDS];

static char *request;
static size_t request_len;
// Where the request has tags, and which.
static struct { long at; int letter; } holes[WORDS_MAX];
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
            holes[hole_count].at = ftell(out);
            holes[hole_count++].letter = word[1] - 'A';
            fprintf(out, "%*s%s\r\n", TAG_LEN, "", word + 2);
        }
    }
    fclose(out);
}

static void send_round(int client) {
    char *drawn[SHARDS];
    int shard = random() % SHARDS, step = 1 + random() % 2;
    for (int letter = 0; letter < SHARDS; letter++, shard = (shard + step) % SHARDS)
        drawn[letter] = tags[shard][random() % tag_count[shard]];
    for (int at = 0; at < hole_count; at++) memcpy(request + holes[at].at, drawn[holes[at].letter], TAG_LEN);
    if (write(client, request, request_len) != (ssize_t)request_len) err(1, "write");
}

// All values are positive numbers, so a minus sign is an error or an absent value.
static int read_lines(int client) {
    char bytes[4096];
    int len = read(client, bytes, sizeof bytes), lines = 0;
    if (len <= 0) errx(1, "the server closed a connection");
    if (memchr(bytes, '-', len)) errx(1, "the server replied:\n%.*s", len, bytes);
    for (int at = 0; at < len; at++) lines += bytes[at] == '\n';
    return lines;
}

int main(int count, char **words) {
    if (count < 5 || count > WORDS_MAX) errx(2, "usage: rounds PORT SECONDS LINES WORD ... [, WORD ...] ...");
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(words[1]))};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    double seconds = atof(words[2]);
    int lines_each = atoi(words[3]), lines[CLIENTS] = {0}, rounds = 0;
    sort_tags_into_shards();
    encode(words + 4, count - 4);

    struct pollfd clients[CLIENTS];
    for (int at = 0; at < CLIENTS; at++) {
        clients[at] = (struct pollfd){.fd = socket(AF_INET, SOCK_STREAM, 0), .events = POLLIN};
        if (connect(clients[at].fd, (struct sockaddr *)&address, sizeof address)) err(1, "connect");
    }
    double begin = seconds_of(CLOCK_MONOTONIC), spent = 0;
    for (int at = 0; at < CLIENTS; at++) send_round(clients[at].fd);
    for (int busy = CLIENTS; busy > 0;) {
        if (poll(clients, CLIENTS, PATIENCE_MS) <= 0) errx(1, "%d clients get no reply", busy);
        spent = seconds_of(CLOCK_MONOTONIC) - begin;
        for (int at = 0; at < CLIENTS; at++) {
            if (!clients[at].revents || (lines[at] += read_lines(clients[at].fd)) < lines_each) continue;
            if (lines[at] > lines_each) errx(1, "the replies have %d lines", lines[at]);
            lines[at] = 0;
            rounds++;
            if (spent < seconds) send_round(clients[at].fd);
            else busy--;
        }
    }
    printf("%f %f\n", rounds / spent / 1000, seconds_of(CLOCK_PROCESS_CPUTIME_ID) / spent);
}
