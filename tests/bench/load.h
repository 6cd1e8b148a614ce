// A single-threaded load generator that appends one record at a time. In a closed loop, it keeps a fixed number of
// appends in flight. In an open loop, it measures each latency from the scheduled send time, which avoids coordinated
// omission. All systems are measured by the same loop; only the protocol differs.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace raftd::bench {

struct LoadOptions {
    std::string address;  // 127.0.0.1:PORT
    // "wire" implements raftd's protocol directly and sends one batch per record. "client" and "unbatched" use one
    // instance of the C++ client, with and without automatic batching. The others are in peer_protocols.h.
    std::string protocol = "wire";
    bool hello = true;       // perform the handshake; bench_baseline has none
    uint32_t in_flight = 1;  // appends in flight; in an open loop, the maximum
    uint32_t connections = 1;
    uint32_t record_bytes = 256;
    double rate = 0;  // appends per second; 0 selects a closed loop
    double seconds = 5;
    double warm_up = 1;  // seconds before the measurement starts
    uint64_t seed = 1;
    int kill = 0;        // if not 0, the process to kill after connecting; the run ends at the first acknowledgment
    uint64_t count = 0;  // if not 0, the run ends after this many appends at the latest
    // With the C++ client, the appends rotate through this many topics in a random order. The name of a topic is
    // `topic_prefix` followed by a number from 0 on. Missing topics are created before the run.
    uint32_t topics = 0;
    std::string topic_prefix = "bench/orders/";
    bool is_conditional = false;  // each append to a topic has an expected position
    bool is_atomic = false;       // each append writes its record to two topics, without a condition
    // Each append to a topic has a new key with the condition that the key has no record, or has a new ID.
    bool has_key_conditions = false, has_ids = false;
};

struct LoadResult {
    std::string error;          // empty on success
    uint64_t acknowledged = 0;  // including the warm-up
    uint64_t refused = 0;
    uint64_t content = 0;  // sum of the checksums of all acknowledged records
    uint64_t counted = 0;  // acknowledged after the warm-up
    double seconds = 0;
    double per_second = 0, p50_us = 0, p99_us = 0, p999_us = 0, max_us = 0, mean_us = 0;
    double elapsed = 0;      // seconds from the first request to the last response
    double failover_ms = 0;  // time from LoadOptions::kill to the first acknowledgment
    double cpu_seconds = 0;  // CPU time of the generator
    // Only bench_baseline sets these fields, which include the warm-up. raftd is measured externally.
    double servers_cpu_seconds = 0;
    uint64_t servers_written = 0;  // bytes written to disk
};
/// Sends appends to one member for the warm-up and the measurement period. Blocks until they complete.
LoadResult run_load(const LoadOptions& options);

struct TailResult {
    std::string error;
    uint64_t records = 0, bytes = 0, content = 0, last_lsn = 0;
    double seconds = 0, megabytes_per_second = 0;
};
/// Reads the entire log of one member, checks that no LSN is missing, and sums the record checksums.
TailResult run_tail(const std::string& address);
/// Reads `topic` through the C++ client, or the entire log if `topic` is empty, and checks that no position is missing.
/// If `is_scan` is true, finds the topic's records by filtering the entire log.
TailResult run_read(const std::string& address, const std::string& topic, bool is_scan);

/// Creates, lists and deletes the topics of `options`, which must be the cluster's only topics. Returns an error
/// message, or an empty string on success.
std::string run_topic_cycle(const LoadOptions& options);

std::string to_json(const LoadOptions& options, const LoadResult& result);
std::string to_json(const TailResult& result);

}  // namespace raftd::bench
