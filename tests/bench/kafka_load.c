// Generates load through librdkafka for `scripts/bench`, which compiles this file on demand. Records have 256 random
// bytes, unless `--bytes N` precedes the mode. Unless a mode says otherwise, only partition 0 is used, and librdkafka
// keeps its defaults.
//
// usage: kafka_load bulk BROKERS TOPIC SECONDS COUNT   produce at full speed until either limit is reached
//        kafka_load keyed BROKERS TOPIC SECONDS COUNT  like bulk, with a new key for each record
//        kafka_load single BROKERS TOPIC SECONDS       produce one record at a time, with linger.ms=0
//        kafka_load stall BROKERS TOPIC SECONDS PID    produce idempotently every 5 ms; kill PID after the warm-up
//        kafka_load first BROKERS TOPIC COUNT OTHER    time an idempotent producer's first writes to COUNT partitions
//        kafka_load spread BROKERS TOPIC COUNT N       produce COUNT records in small batches, to N partitions in turn
//        kafka_load consume BROKERS TOPIC COUNT [N]    write COUNT records of N partitions to standard output
//        kafka_load group BROKERS TOPIC COUNT N        read COUNT records with a new group of N consumers
//        kafka_load idle BROKERS TOPIC COUNT           run COUNT groups of one consumer until standard input ends
#include <librdkafka/rdkafka.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { kRandomBytes = 16 << 20, kSamplesMax = 1 << 20, kPartitionsMax = 1024, kTimeoutMs = 60000 };

static const char *brokers, *topic_name;
static size_t record_bytes = 256;
static size_t key_bytes;
static char random_bytes[kRandomBytes];
static long sent, acknowledged, counted;         // `counted` excludes the warm-up
static double count_from, last_acknowledged_at;  // in seconds
static double latencies[kSamplesMax];            // of the first records after the warm-up

static void fail(const char* action, const char* cause) {
    fprintf(stderr, "kafka_load: cannot %s: %s\n", action, cause);
    exit(1);
}

static double read_clock(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static double now(void) { return read_clock(CLOCK_MONOTONIC); }

static void on_delivery(rd_kafka_t* producer, const rd_kafka_message_t* message, void* unused) {
    if (message->err) fail("produce", rd_kafka_err2str(message->err));
    ++acknowledged;
    if ((last_acknowledged_at = now()) < count_from) return;
    if (counted < kSamplesMax) latencies[counted] = rd_kafka_message_latency(message) / 1e6;
    ++counted;
}

/// Creates a client. Sets the property `name` unless it is NULL. A consumer starts at the first record.
static rd_kafka_t* open_client(rd_kafka_type_t type, const char* name, const char* value) {
    char cause[256];
    rd_kafka_conf_t* conf = rd_kafka_conf_new();
    if (rd_kafka_conf_set(conf, "bootstrap.servers", brokers, cause, sizeof cause) ||
        (name && rd_kafka_conf_set(conf, name, value, cause, sizeof cause)))
        fail("configure the client", cause);
    if (type == RD_KAFKA_CONSUMER) {
        // librdkafka 2.0 stops fetching for up to a second whenever its queue reaches queued.min.messages.
        rd_kafka_conf_set(conf, "queued.min.messages", "10000000", NULL, 0);
        rd_kafka_conf_set(conf, "auto.offset.reset", "earliest", NULL, 0);
    }
    if (type == RD_KAFKA_PRODUCER) rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
    rd_kafka_t* client = rd_kafka_new(type, conf, cause, sizeof cause);
    if (!client) fail("create the client", cause);
    return client;
}

static void read_random_bytes(void) {
    FILE* source = fopen("/dev/urandom", "r");
    if (!source || fread(random_bytes, kRandomBytes, 1, source) != 1) fail("read", "/dev/urandom");
}

static void send_record(rd_kafka_t* producer, rd_kafka_topic_t* topic, int partition) {
    char* record = random_bytes + sent++ % (kRandomBytes / record_bytes) * record_bytes;
    while (rd_kafka_produce(topic, partition, 0, record, record_bytes, key_bytes ? &sent : NULL, key_bytes, NULL) !=
           0) {
        if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL)
            fail("produce", rd_kafka_err2str(rd_kafka_last_error()));
        rd_kafka_poll(producer, 1);
    }
}

/// Waits for all acknowledgments. Unlike rd_kafka_flush(), this does not override linger.ms.
static void wait_for_acknowledgments(rd_kafka_t* producer) {
    for (const double start = now(); acknowledged < sent; rd_kafka_poll(producer, 1))
        if (now() > start + kTimeoutMs / 1000) fail("produce", "timed out");
}

static int compare(const void* a, const void* b) {
    return (*(const double*)a > *(const double*)b) - (*(const double*)a < *(const double*)b);
}

/// Runs one of the producing modes, and prints the result as JSON. `argument` is the mode's COUNT or PID.
static void produce(const char* mode, double seconds, long argument) {
    const bool is_single = strcmp(mode, "single") == 0, is_stall = strcmp(mode, "stall") == 0;
    if (strcmp(mode, "keyed") == 0) key_bytes = sizeof sent;
    read_random_bytes();
    rd_kafka_t* producer = is_single ? open_client(RD_KAFKA_PRODUCER, "linger.ms", "0")
                                     : open_client(RD_KAFKA_PRODUCER, is_stall ? "enable.idempotence" : NULL, "true");
    rd_kafka_topic_t* topic = rd_kafka_topic_new(producer, topic_name, NULL);
    send_record(producer, topic, 0);  // connects
    wait_for_acknowledgments(producer);
    counted = 0;
    count_from = now() + seconds / 4;
    bool has_killed = false;
    while (now() < count_from + seconds && (is_single || is_stall || sent < argument)) {
        if (is_stall && !has_killed && now() >= count_from) {
            if (argument <= 0 || kill((pid_t)argument, SIGKILL) != 0) fail("kill", "no such process");
            has_killed = true;
        }
        send_record(producer, topic, 0);
        if (is_single) wait_for_acknowledgments(producer);
        if (is_stall) poll(NULL, 0, 5);
        if (is_stall || sent % 1024 == 0) rd_kafka_poll(producer, 0);
    }
    wait_for_acknowledgments(producer);
    const long samples = counted < kSamplesMax ? counted : kSamplesMax;
    qsort(latencies, samples, sizeof *latencies, compare);
    printf("{\"acknowledged\":%ld,\"records_per_s\":%.1f,", acknowledged,
           counted / (last_acknowledged_at - count_from));
    printf("\"p50_ms\":%.4f,\"p99_ms\":%.4f,\"max_s\":%.4f,\"cpu_s\":%.3f}\n", latencies[samples / 2] * 1000,
           latencies[samples * 99 / 100] * 1000, latencies[samples ? samples - 1 : 0],
           read_clock(CLOCK_PROCESS_CPUTIME_ID));
}

/// Writes one record to each of the first `count` partitions. Returns the time in milliseconds until all are committed.
static double write_partitions(rd_kafka_t* producer, rd_kafka_topic_t* topic, long count) {
    const double start = now();
    for (long partition = 0; partition < count; ++partition)
        if (rd_kafka_produce(topic, partition, 0, random_bytes, record_bytes, NULL, 0, NULL) != 0)
            fail("produce", rd_kafka_err2str(rd_kafka_last_error()));
    if (rd_kafka_flush(producer, kTimeoutMs) != 0) fail("produce", "timed out");
    return (last_acknowledged_at - start) * 1000;
}

/// Prints the durations of two writes as JSON. A write to 32 partitions of the topic `other` comes first, so that the
/// durations exclude librdkafka's timers for connecting and for requesting a producer ID.
static void time_first_writes(long count, const char* other) {
    rd_kafka_t* producer = open_client(RD_KAFKA_PRODUCER, "enable.idempotence", "true");
    rd_kafka_topic_t* topic = rd_kafka_topic_new(producer, topic_name, NULL);
    write_partitions(producer, rd_kafka_topic_new(producer, other, NULL), 32);
    const struct rd_kafka_metadata* metadata;
    if (rd_kafka_metadata(producer, 0, topic, &metadata, kTimeoutMs) != 0) fail("get metadata", "timed out");
    const double first = write_partitions(producer, topic, count), second = write_partitions(producer, topic, count);
    printf("[{\"ms\":%.3f},{\"ms\":%.3f}]\n", first, second);
}

/// Waits after every 100 batches of 8 records, so that each frame of an archive has a batch of up to 100 partitions.
static void spread(long count, int partitions) {
    read_random_bytes();
    rd_kafka_t* producer = open_client(RD_KAFKA_PRODUCER, "batch.num.messages", "8");
    rd_kafka_topic_t* topic = rd_kafka_topic_new(producer, topic_name, NULL);
    while (sent < count) {
        send_record(producer, topic, (int)(sent / 8 % partitions));
        if (sent % 800 == 0 || sent == count) wait_for_acknowledgments(producer);
    }
}

static void consume(long count, int partitions) {
    rd_kafka_t* consumer = open_client(RD_KAFKA_CONSUMER, NULL, NULL);
    rd_kafka_topic_t* topic = rd_kafka_topic_new(consumer, topic_name, NULL);
    rd_kafka_queue_t* queue = rd_kafka_queue_new(consumer);
    long* offsets = calloc(partitions, sizeof *offsets);
    for (int partition = 0; partition < partitions; ++partition)
        if (rd_kafka_consume_start_queue(topic, partition, 0, queue) != 0)
            fail("consume", rd_kafka_err2str(rd_kafka_last_error()));
    while (count-- > 0) {
        rd_kafka_message_t* message = rd_kafka_consume_queue(queue, kTimeoutMs);
        if (!message || message->err) fail("consume", message ? rd_kafka_message_errstr(message) : "timed out");
        if (message->offset != offsets[message->partition]++ || message->len != record_bytes)
            fail("consume", "received the wrong record");
        fwrite(message->payload, record_bytes, 1, stdout);
        rd_kafka_message_destroy(message);
    }
}

/// A rebalance can repeat records, which are not counted again.
static void consume_in_group(long count, int size) {
    static long offsets[kPartitionsMax];
    char group[32];
    snprintf(group, sizeof group, "group%.6f", now());
    rd_kafka_topic_partition_list_t* topics = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_list_add(topics, topic_name, RD_KAFKA_PARTITION_UA);
    rd_kafka_t** consumers = calloc(size, sizeof *consumers);
    for (int i = 0; i < size; ++i) {
        consumers[i] = open_client(RD_KAFKA_CONSUMER, "group.id", group);
        rd_kafka_poll_set_consumer(consumers[i]);
    }
    for (int i = 0; i < size; ++i) rd_kafka_subscribe(consumers[i], topics);

    for (double received_at = now(); count > 0; poll(NULL, 0, 1)) {
        if (now() > received_at + kTimeoutMs / 1000) fail("consume", "timed out");
        for (int i = 0; i < size; ++i)
            for (rd_kafka_message_t* message; (message = rd_kafka_consumer_poll(consumers[i], 0));) {
                if (message->err) fail("consume", rd_kafka_message_errstr(message));
                long* next = &offsets[message->partition];
                if (message->offset > *next || message->len != record_bytes)
                    fail("consume", "received the wrong record");
                if (message->offset == *next) ++*next, --count;
                received_at = now();
                rd_kafka_message_destroy(message);
            }
    }
}

/// Prints a line once every consumer has its assignment.
static void idle(long count) {
    rd_kafka_topic_partition_list_t* topics = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_list_add(topics, topic_name, RD_KAFKA_PARTITION_UA);
    rd_kafka_t** consumers = calloc(count, sizeof *consumers);
    for (long i = 0; i < count; ++i) {
        char group[32];
        snprintf(group, sizeof group, "idle%ld", i);
        consumers[i] = open_client(RD_KAFKA_CONSUMER, "group.id", group);
        rd_kafka_subscribe(consumers[i], topics);
    }
    const double start = now();
    for (long i = 0; i < count; poll(NULL, 0, 5)) {
        rd_kafka_topic_partition_list_t* assigned;
        if (now() > start + kTimeoutMs / 1000 || rd_kafka_assignment(consumers[i], &assigned) != 0)
            fail("join a group", "timed out");
        i += assigned->cnt;
        rd_kafka_topic_partition_list_destroy(assigned);
    }
    puts("ready");
    fflush(stdout);
    getchar();  // librdkafka's threads fetch and send heartbeats in the meantime
}

int main(int argc, char** argv) {
    if (argc > 2 && strcmp(argv[1], "--bytes") == 0) {
        record_bytes = atol(argv[2]);
        if (record_bytes == 0 || record_bytes > kRandomBytes) fail("parse the arguments", "--bytes is out of range");
        argc -= 2;
        argv += 2;
    }
    if (argc < 5) fail("parse the arguments", "see the top of tests/bench/kafka_load.c");
    brokers = argv[2];
    topic_name = argv[3];
    if (strcmp(argv[1], "consume") == 0)
        consume(atol(argv[4]), argc > 5 ? atoi(argv[5]) : 1);
    else if (strcmp(argv[1], "group") == 0 && argc > 5)
        consume_in_group(atol(argv[4]), atoi(argv[5]));
    else if (strcmp(argv[1], "spread") == 0)
        spread(atol(argv[4]), argc > 5 ? atoi(argv[5]) : 1);
    else if (strcmp(argv[1], "idle") == 0)
        idle(atol(argv[4]));
    else if (strcmp(argv[1], "first") == 0 && argc > 5)
        time_first_writes(atol(argv[4]), argv[5]);
    else
        produce(argv[1], atof(argv[4]), argc > 5 ? atol(argv[5]) : 0);
    return 0;
}
