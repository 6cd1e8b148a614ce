// Parses the command line of raftd, raftgate and raftsim with CLI11. CLI11 takes seconds to compile, so only
// argument_parser.cpp includes it.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/result.h"

namespace CLI {
class App;
}

namespace raftd::conf {

/// A parser for a program that has flags but no subcommands.
class ArgumentParser {
public:
    /// `--help` prints `header`, the flags and `footer`. `--version` prints `program` and `version`.
    ArgumentParser(std::string program, std::string version, std::string header, std::string footer);
    ~ArgumentParser();

    /// Adds a flag without a value. parse() sets `target` to true if the flag is given.
    void add_flag(const std::string& name, bool& target, const std::string& description);
    /// Adds a flag with a value, such as `--seed N`. parse() calls `store` for each occurrence, in order.
    /// `store` returns false if the value is invalid. The error then says that `expected` was expected, unless
    /// that is empty.
    void add_option(const std::string& name, const std::string& description,
                    std::function<bool(const std::string&)> store, const std::string& expected = {});
    /// Adds a flag with a value. parse() stores the value of the last occurrence in `target`.
    void add_string(const std::string& name, std::string& target, const std::string& description);

    /// Parses the arguments. Call this function once. Returns false if it printed the help or the version, in
    /// which case the program should exit with 0. Fails with Errc::bad_input if an argument is invalid, and with
    /// Errc::io if the help or the version cannot be written.
    Result<bool> parse(int argc, char** argv);

private:
    std::unique_ptr<CLI::App> app_;
    std::string version_, footer_, flags_help_;
};

}  // namespace raftd::conf
