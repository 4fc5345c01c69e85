/* A load from librdkafka's producer and consumer. ../src/client.rs describes the arguments and the output. */

#include <inttypes.h>
#include <librdkafka/rdkafka.h>
#include <math.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define MILLISECOND INT64_C(1000000)
#define SECOND (1000 * MILLISECOND)
/* Each bucket is a hundredth wider than the one before. The last begins at nine minutes. */
#define BUCKETS 2700
#define VALUES 256

typedef int64_t Counts[BUCKETS];

static const char *brokers, *topic;
static int64_t partitions, record_bytes, rate, interval_nanos, intervals, start;
static bool is_tail;
static Counts *acknowledged, *received;
static _Atomic int64_t received_in_all;
static atomic_bool ended;

static void fail(const char *why) {
    fprintf(stderr, "%s\n", why);
    _exit(1);
}

static void check(rd_kafka_resp_err_t error) {
    if (error) fail(rd_kafka_err2str(error));
}

static int64_t nanos(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

static void count(Counts *counts, const rd_kafka_message_t *record, bool is_stamped) {
    check(record->err);
    int64_t now = nanos(CLOCK_MONOTONIC), due = now;
    if (is_stamped) memcpy(&due, record->payload, sizeof due);
    int64_t interval = (now - start) / interval_nanos;
    int bucket = now > due ? (int)(log((double)(now - due)) * 100) : 0;
    counts[interval < intervals ? interval : intervals][bucket < BUCKETS ? bucket : BUCKETS - 1]++;
}

static void print(const char *tag, Counts *counts) {
    for (int interval = 0; interval <= intervals; interval++) {
        for (int bucket = 0; bucket < BUCKETS; bucket++) {
            int64_t times = counts[interval][bucket];
            if (times) printf("count %s %d %.0f %" PRId64 "\n", tag, interval, exp((bucket + 1) / 100.0), times);
        }
    }
}

static void set(rd_kafka_conf_t *settings, const char *name, const char *value) {
    char why[512];
    if (rd_kafka_conf_set(settings, name, value, why, sizeof why) != RD_KAFKA_CONF_OK) fail(why);
}

static rd_kafka_t *client(rd_kafka_type_t type, rd_kafka_conf_t *settings) {
    char why[512];
    set(settings, "bootstrap.servers", brokers);
    set(settings, "socket.nagle.disable", "true");
    rd_kafka_t *made = rd_kafka_new(type, settings, why, sizeof why);
    if (!made) fail(why);
    return made;
}

static void on_report(rd_kafka_t *producer, const rd_kafka_message_t *record, void *unused) {
    (void)producer, (void)unused;
    count(acknowledged, record, true);
}

static void *take_reports(void *producer) {
    while (!ended) rd_kafka_poll(producer, 100);
    return NULL;
}

static rd_kafka_t *new_consumer(void) {
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    set(settings, "group.id", topic);
    /* By default, a consumer whose queue is full pauses for a second. */
    set(settings, "queued.min.messages", "1000000");
    set(settings, "queued.max.messages.kbytes", "1000000");
    rd_kafka_t *consumer = client(RD_KAFKA_CONSUMER, settings);
    rd_kafka_poll_set_consumer(consumer);
    rd_kafka_topic_partition_list_t *all = rd_kafka_topic_partition_list_new((int)partitions);
    for (int at = 0; at < partitions; at++) rd_kafka_topic_partition_list_add(all, topic, at)->offset = 0;
    check(rd_kafka_assign(consumer, all));
    rd_kafka_topic_partition_list_destroy(all);
    return consumer;
}

static void *consume(void *consumer) {
    while (!ended) {
        rd_kafka_message_t *record = rd_kafka_consumer_poll(consumer, 100);
        if (!record) continue;
        count(received, record, is_tail);
        received_in_all++;
        rd_kafka_message_destroy(record);
    }
    return NULL;
}

static int64_t produce(rd_kafka_topic_t *to, char *values) {
    for (int64_t sent = 0;; sent++) {
        int64_t now = nanos(CLOCK_MONOTONIC);
        int64_t due = rate ? start + sent * 1000 / rate * MILLISECOND : now;
        struct timespec until = {.tv_sec = due / SECOND, .tv_nsec = due % SECOND};
        for (; now < due; now = nanos(CLOCK_MONOTONIC)) clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL);
        if (now - start >= intervals * interval_nanos) return sent;
        char *value = memcpy(values + sent % VALUES * record_bytes, &due, sizeof due);
        int flags = RD_KAFKA_MSG_F_COPY | RD_KAFKA_MSG_F_BLOCK;
        if (rd_kafka_produce(to, RD_KAFKA_PARTITION_UA, flags, value, (size_t)record_bytes, NULL, 0, NULL)) {
            check(rd_kafka_last_error());
        }
    }
}

int main(int argc, char **argv) {
    if (argc < 9) fail("usage: load BROKERS TOPIC PARTITIONS BYTES RATE INTERVAL_MS INTERVALS READER [NAME=VALUE...]");
    brokers = argv[1], topic = argv[2];
    partitions = atoll(argv[3]), record_bytes = atoll(argv[4]), rate = atoll(argv[5]);
    interval_nanos = atoll(argv[6]) * MILLISECOND, intervals = atoll(argv[7]);
    is_tail = !strcmp(argv[8], "tail");
    bool reads = strcmp(argv[8], "none");
    acknowledged = calloc((size_t)intervals + 1, sizeof(Counts));
    received = calloc((size_t)intervals + 1, sizeof(Counts));
    char *values = malloc((size_t)record_bytes * VALUES);
    if (!acknowledged || !received || !values) fail("there isn't enough memory");
    for (int64_t at = 0; at < record_bytes * VALUES; at++) values[at] = (char)random();

    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    for (int at = 9; at < argc; at++) {
        const char *name = strsep(&argv[at], "=");
        set(settings, name, argv[at]);
    }
    rd_kafka_conf_set_dr_msg_cb(settings, on_report);
    rd_kafka_t *producer = client(RD_KAFKA_PRODUCER, settings);
    rd_kafka_topic_t *to = rd_kafka_topic_new(producer, topic, NULL);
    const struct rd_kafka_metadata *known;
    check(rd_kafka_metadata(producer, 0, to, &known, 30000));
    rd_kafka_metadata_destroy(known);

    int64_t epoch_millis = nanos(CLOCK_REALTIME) / MILLISECOND;
    start = nanos(CLOCK_MONOTONIC);
    pthread_t reporting, reading;
    if (pthread_create(&reporting, NULL, take_reports, producer)) fail("can't start a thread");
    if (reads && pthread_create(&reading, NULL, consume, new_consumer())) fail("can't start a thread");
    int64_t sent = produce(to, values);
    while (rd_kafka_outq_len(producer)) usleep(10000);
    for (int waited = 0; is_tail && received_in_all < sent; waited++) {
        if (waited == 2000) fail("the consumer didn't get all records");
        usleep(10000);
    }
    ended = true;
    pthread_join(reporting, NULL);
    if (reads) pthread_join(reading, NULL);
    printf("version %s\nstart %" PRId64 "\n", rd_kafka_version_str(), epoch_millis);
    print("produce", acknowledged);
    print(is_tail ? "e2e" : "backlog", received);
    fflush(stdout);
    /* librdkafka's threads still run, so its libraries must not be shut down. */
    _exit(0);
}
