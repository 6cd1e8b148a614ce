#include "base/check.h"

#include <unistd.h>

#include <cstdio>
#include <cstdlib>

#include "base/shell_quote.h"

namespace raftd {
namespace {
CheckHook check_hook = nullptr;
FatalHook fatal_hook = nullptr;
}  // namespace

void set_check_hook(CheckHook hook) { check_hook = hook; }
void set_fatal_hook(FatalHook hook) { fatal_hook = hook; }

namespace {
[[noreturn]] void abort_with_message(const std::string& message) {
    if (CheckHook hook = check_hook) {
        check_hook = nullptr;  // prevents recursion if a check fails inside the hook
        struct Restore {
            CheckHook hook;
            ~Restore() { check_hook = hook; }
        } restore{hook};
        hook(message);
    }

    std::fprintf(stderr, "%s\n", message.c_str());
    std::abort();
}
std::string format_check_failure(const char* file, int line, const char* expression) {
    return std::string(file) + ":" + std::to_string(line) + ": check failed: " + expression;
}
}  // namespace

void check_failed(const char* file, int line, const char* expression) {
    abort_with_message(format_check_failure(file, line, expression));
}

void check_failed(const char* file, int line, const char* expression, const Printable& a, const Printable& b) {
    abort_with_message(format_check_failure(file, line, expression) + " (" + to_string(a) + " vs " + to_string(b) +
                       ")");
}

std::string substitute_member_name(std::string hint, std::string_view member_name) {
    // lint: allow message-text. NAME is a placeholder.
    constexpr std::string_view kName = "NAME";
    std::string result;
    size_t copied = 0;
    for (const std::string_view word : split_hint(hint)) {
        // Punctuation may follow the placeholder, and so may the rest of a relative path.
        if (word.substr(0, word.find_first_of("/,;.:)")) != kName) continue;
        const auto at = static_cast<size_t>(word.data() - hint.data());
        result.append(hint, copied, at - copied).append(member_name);
        copied = at + kName.size();
    }
    return result.append(hint, copied);
}

std::string to_string(const Printable& value) {
    switch (value.kind) {
        case Printable::Kind::text: return std::string(value.text);
        case Printable::Kind::boolean: return value.number != 0 ? "true" : "false";
        case Printable::Kind::unsigned_integer: return std::to_string(value.number);
        case Printable::Kind::signed_integer: return std::to_string(static_cast<int64_t>(value.number));
        case Printable::Kind::real: return std::to_string(value.real);
        case Printable::Kind::unknown: break;
    }
    return "?";
}

std::string format_fatal(std::string_view message, std::string_view hint) {
    return std::string(message) + (hint.empty() ? "" : " (hint: " + std::string(hint) + ")");
}

void fatal(ExitCode code, std::string_view message, std::string_view hint) {
    if (fatal_hook != nullptr) fatal_hook(code, message, hint);
    std::fprintf(stderr, "raftd: %s\n", format_fatal(message, hint).c_str());
    std::fflush(stderr);
    ::_exit(static_cast<int>(code));
}

}  // namespace raftd
