#include "gate/exchange.h"

#include "gate/signer.h"
#include "view/errors.h"

namespace raftd::gate {

std::string document_of(const Problem& problem) {
    view::Json about = view::Json::object();
    about.add("code", view::http_error_code(problem.error))
        .add("message", problem.error.what)
        .add("hint", view::if_any(problem.error.hint))
        .add("exit", static_cast<int>(view::exit_of(problem.error.code)));
    for (const auto& [name, number] : problem.numbers) about.add(name, number);
    for (const auto& [name, text] : problem.texts) about.add(name, std::string_view(text));
    if (!problem.resolve.empty()) about.add("resolve", problem.resolve);
    return view::Json::object().add("error", about).line();
}

void answer_problem(io::Http& http, io::HttpId id, const Problem& problem) {
    io::HttpAnswer head{problem.status, {{"Content-Type", "application/json"}}};
    if (problem.retry_after_s != 0)
        head.fields.emplace_back("Retry-After", std::to_string(problem.retry_after_s));
    if (problem.status == 401) head.fields.emplace_back("WWW-Authenticate", "Bearer realm=\"raftd\"");
    if (!problem.allow.empty()) head.fields.emplace_back("Allow", problem.allow);
    http.answer(id, head, document_of(problem));
}

Problem problem_of(const Error& error) {
    switch (error.code) {
        case Errc::bad_input: return {400, error};
        case Errc::denied: return {403, error};
        case Errc::not_found: return {404, error};
        case Errc::conflict: return {409, error};
        case Errc::unknown: return {504, error};
        case Errc::unreachable:
        case Errc::unavailable:
        case Errc::degraded: {
            Problem problem{503, error};
            problem.retry_after_s = 1;
            return problem;
        }
        default: return {502, error};  // what a member said makes no sense, or its log is damaged there
    }
}

Problem busy_problem(std::string what, const std::string& settings) {
    Problem problem{429, error(Errc::unavailable, Reason::busy, std::move(what),
                               "retry later, or raise " + settings + " in gateway.toml")};
    problem.retry_after_s = 1;
    return problem;
}

Problem cursor_range_problem(Error why, uint64_t lsn, std::optional<uint64_t> first_lsn) {
    if (why.reason != Reason::trimmed && why.reason != Reason::beyond_end) {
        if (!first_lsn) return problem_of(error(Errc::unavailable, "cannot set the cursor: " + why.what));
        why.reason = lsn < *first_lsn ? Reason::trimmed : Reason::beyond_end;
    }
    if (why.reason == Reason::beyond_end) return {416, std::move(why)};
    Problem problem{410, std::move(why)};
    if (first_lsn) problem.numbers.emplace_back("first_lsn", *first_lsn);
    return problem;
}

bool Exchange::refuse(const Problem& problem) {
    answer_problem(context_.http, id_, problem);
    return true;
}

io::HttpAnswer Exchange::with_cluster(io::HttpAnswer head) const {
    if (const auto& cluster = context_.session.links().cluster())
        head.fields.emplace_back("Raftd-Cluster", cluster_digits(*cluster));
    return head;
}

bool Exchange::answer(const view::Json& document) {
    context_.http.answer(id_, {200, {{"Content-Type", "application/json"}}}, document.line());
    return true;
}

}  // namespace raftd::gate
