#include "conf/argument_parser.h"

#include <CLI/CLI.hpp>
#include <cerrno>
#include <cstdio>

#include "conf/help_row.h"

namespace raftd::conf {
namespace {
constexpr size_t kFlagColumnWidth = 24;
}  // namespace

ArgumentParser::ArgumentParser(std::string program, std::string version, std::string header, std::string footer)
    : app_(std::make_unique<CLI::App>(std::move(header), std::move(program))),
      version_(std::move(version)),
      footer_(std::move(footer)) {
    app_->allow_extras()->set_help_flag();
}

ArgumentParser::~ArgumentParser() = default;

void ArgumentParser::add_flag(const std::string& name, bool& target, const std::string& description) {
    app_->add_flag(name, target);
    flags_help_ += format_help_row(name, kFlagColumnWidth, description);
}

void ArgumentParser::add_option(const std::string& name, const std::string& description,
                                std::function<bool(const std::string&)> store, const std::string& expected) {
    const std::string advice = expected.empty() ? "" : "; expected " + expected;
    app_->add_option(name.substr(0, name.find(' ')))->take_all()->check([store, advice](const std::string& value) {
        return store(value) ? std::string() : "invalid value `" + value + "`" + advice;
    });
    flags_help_ += format_help_row(name, kFlagColumnWidth, description);
}

void ArgumentParser::add_string(const std::string& name, std::string& target, const std::string& description) {
    add_option(name, description, [&target](const std::string& value) {
        target = value;
        return true;
    });
}

Result<bool> ArgumentParser::parse(int argc, char** argv) {
    bool wants_version = false, wants_help = false;
    add_flag("-V,--version", wants_version, "print the version");
    add_flag("-h,--help", wants_help, "print this help");

    // CLI11 expects a vector of arguments in reverse order.
    std::vector<std::string> reversed;
    for (int i = argc - 1; i > 0; --i) {
        std::string word = argv[i];
        if (word.starts_with("--") && word.find('=') == word.size() - 1) {
            reversed.emplace_back();  // otherwise CLI11 would use the next word as the value of `--flag=`
            word.pop_back();
        }
        reversed.push_back(std::move(word));
    }

    const std::string& program = app_->get_name();
    try {
        app_->parse(reversed);
    } catch (const CLI::ArgumentMismatch&) {
        return error(Errc::bad_input, std::string(argv[argc - 1]) + " needs a value", program + " --help");
    } catch (const CLI::ParseError& e) {
        return error(Errc::bad_input, e.what(), program + " --help");
    }

    if (wants_help)
        std::printf("%s\n%s\n%s", app_->get_description().c_str(), flags_help_.c_str(), footer_.c_str());
    else if (wants_version)
        std::printf("%s %s\n", program.c_str(), version_.c_str());
    else if (const auto unknown = app_->remaining(); !unknown.empty())
        return error(Errc::bad_input, "unknown argument " + unknown[0].substr(0, unknown[0].find('=')),
                     program + " --help");
    if (!wants_help && !wants_version) return true;

    if (std::fflush(stdout) != 0 || std::ferror(stdout) != 0)
        return os_error(Errc::io, "cannot write to standard output", errno);
    return false;
}

}  // namespace raftd::conf
