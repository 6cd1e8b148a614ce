// Parses the `--name value` arguments of the benchmark programs.
#pragma once

#include <cstdio>
#include <cstdlib>
#include <map>
#include <string>

#include "tests/bench/load.h"

namespace raftd::bench {

class Arguments {
public:
    Arguments(int argc, char** argv, int first) {
        for (int i = first; i + 1 < argc; i += 2) values_[argv[i]] = argv[i + 1];
    }
    std::string text(const std::string& name, const std::string& fallback) const {
        auto it = values_.find(name);
        return it == values_.end() ? fallback : it->second;
    }
    double number(const std::string& name, double fallback) const {
        auto it = values_.find(name);
        return it == values_.end() ? fallback : std::atof(it->second.c_str());
    }
    LoadOptions load_options() const {
        LoadOptions options;
        options.address = text("--address", "");
        options.protocol = text("--protocol", "wire");
        options.kill = static_cast<int>(number("--kill", 0));
        options.in_flight = static_cast<uint32_t>(number("--in-flight", 1));
        options.connections = static_cast<uint32_t>(number("--connections", 1));
        options.record_bytes = static_cast<uint32_t>(number("--bytes", 256));
        options.rate = number("--rate", 0);
        options.seconds = number("--seconds", 5);
        options.warm_up = number("--warm-up", 1);
        options.seed = static_cast<uint64_t>(number("--seed", 1));
        options.count = static_cast<uint64_t>(number("--count", 0));
        options.topics = static_cast<uint32_t>(number("--topics", 0));
        options.topic_prefix = text("--topic-prefix", options.topic_prefix);
        options.is_conditional = number("--conditional", 0) != 0;
        options.is_atomic = number("--atomic", 0) != 0;
        options.has_key_conditions = number("--key-conditions", 0) != 0;
        options.has_ids = number("--ids", 0) != 0;
        return options;
    }

private:
    std::map<std::string, std::string> values_;
};

/// Prints `json` and returns the exit code: 0 if `error` is empty, and 1 otherwise.
inline int print_result(const std::string& json, const std::string& error) {
    std::puts(json.c_str());
    return error.empty() ? 0 : 1;
}

}  // namespace raftd::bench
