#include "gate/routes.h"

#include <algorithm>
#include <charconv>

#include "conf/units.h"
#include "view/place.h"

namespace raftd::gate {
namespace {

constexpr size_t kNameBytesMax = 128;  // as the members limit a producer's name

const Parameter kProducer{"producer", Form::number,
                          "the producer's `id`; with `key`, `epoch` and `sequence`, makes retries safe"};
const Parameter kKey{"key", Form::opaque, "the `key` that was returned when the producer was opened"};
const Parameter kEpoch{"epoch", Form::number,
                       "the `epoch` that was returned when the producer was last opened"};
const Parameter kSequence{"sequence", Form::number,
                          "1 for the producer's first batch, then always the next number"};
const Parameter kPrecondition{"precondition", Form::opaque,
                              "keeps a delayed request from overwriting a newer one; see "
                              "[Retrying changes](#retrying-changes)"};

const std::optional<Right> kOpen;

const std::vector<Route> kRoutes{
    {"POST",
     "/v1/records",
     Does::append,
     Right::append,
     "Appends the body as one record, or as many records if `format` is given. Responds once they are "
     "committed.",
     {{"format", Form::framing, "many records: `lines`, `nul` or `length` (a big-endian u32 before each)"},
      {"expect_lsn", Form::lsn, "append only if the first record gets this LSN"},
      {"atomic", Form::flag, "commit all records or none; respond with 413 if they do not fit in one batch"},
      kProducer,
      kKey,
      kEpoch,
      kSequence},
     "--data-binary 'hello' URL/v1/records"},
    {"GET",
     "/v1/records",
     Does::records,
     Right::read,
     "Reads records, or follows the log. With `Accept: text/event-stream` it always follows.",
     {{"from", Form::place, "where to begin: an LSN, `first`, `end`, `@TIME` or `-2h`"},
      {"last", Form::number, "begin so many records before the end; default 10, unless `from` is given"},
      {"to", Form::place, "where to end, inclusive: an LSN or a time"},
      {"count", Form::number, "stop after this many records"},
      {"follow", Form::flag, "go on with new records as they come"},
      {"format", Form::format, "`jsonl` (default), `lines`, `nul`, `length` or `raw`"},
      {"data", Form::data, "how `jsonl` shows the bytes: `auto` (default), `text` or `base64`"},
      {"bytes", Form::number,
       "of each record, `jsonl` shows only so many; then `size` says how many there are"},
      {"local", Form::flag, "read what some member has, without asking the leader"},
      {"max_lag", Form::duration, "with `local`: refuse if the member may be further behind than this"}},
     "'URL/v1/records?from=first&count=3'"},
    {"GET",
     "/v1/records/LSN",
     Does::record,
     Right::read,
     "Exactly the bytes of one record. `Raftd-Lsn`, `Raftd-Term` and `Raftd-Timestamp-Ms` are in the head.",
     {{"local", Form::flag, "read what some member has, without asking the leader"}},
     "URL/v1/records/1"},
    {"POST",
     "/v1/producers",
     Does::open_producer,
     Right::append,
     "Opens a producer and returns its `id`, `key`, `epoch`, `last_sequence` and number of `records`. If "
     "`unsure` is true, the cluster no longer knows how many records the name has appended. Without `name` "
     "or "
     "`id`, creates an anonymous producer.",
     {{"name", Form::name, "a name of 1 to 128 bytes that outlives the process; fences its previous user"},
      kPrecondition,
      {"id", Form::number,
       "with `key` and `epoch`, reopens a producer; responds with 409 `fenced` if it has a newer epoch"},
      kKey,
      kEpoch},
     "-X POST 'URL/v1/producers?name=job'"},
    {"GET",
     "/v1/producers/ID",
     Does::producer,
     Right::append,
     "Returns the state of a producer, given by ID or name.",
     {{"sequence", Form::number,
       "return the `outcome` of this batch: `committed`, `never`, `open` or `forgotten`"},
      {"batches", Form::number, "also list up to this many of the latest batches, oldest first"},
      {"receipt", Form::opaque,
       "resolve an append that got status 424; fences its batches that are still in flight"}},
     "'URL/v1/producers/job?sequence=1'"},
    {"DELETE",
     "/v1/producers/ID",
     Does::close_producer,
     Right::append,
     "Closes a producer that is no longer needed.",
     {{kKey.name, kKey.form, kKey.what, true}, {kEpoch.name, kEpoch.form, kEpoch.what, true}},
     "-X DELETE 'URL/v1/producers/7?epoch=1&key=KEY'"},
    {"GET",
     "/v1/cursors",
     Does::cursors,
     Right::read,
     "All positions that the cluster keeps for readers.",
     {},
     "URL/v1/cursors"},
    {"GET", "/v1/cursors/NAME", Does::cursor, Right::read, "One of them.", {}, "URL/v1/cursors/reader"},
    {"PUT",
     "/v1/cursors/NAME",
     Does::set_cursor,
     Right::read,
     "Sets it, and makes it if need be.",
     {{"lsn", Form::lsn, "the next record to be read", true},
      {"advance", Form::flag, "never back, and the hold stays as it is: for a reader that has come so far"},
      {"hold", Form::flag, "keep all records from there on"},
      {"hold_max", Form::size, "the hold ends where it keeps more than this"},
      kPrecondition},
     "-X PUT 'URL/v1/cursors/reader?lsn=1'"},
    {"DELETE",
     "/v1/cursors/NAME",
     Does::delete_cursor,
     Right::read,
     "Forgets it.",
     {kPrecondition},
     "-X DELETE URL/v1/cursors/reader"},
    {"GET",
     "/v1/retention",
     Does::retention,
     Right::read,
     "What the cluster keeps of the log by itself, as `raftctl retention show -o json`.",
     {},
     "URL/v1/retention"},
    {"GET",
     "/v1/status",
     Does::status,
     Right::any,
     "The cluster and its members, as `raftctl status -o json`.",
     {},
     "URL/v1/status"},
    {"GET",
     "/v1/why",
     Does::why,
     Right::any,
     "What keeps appends from being committed, as `raftctl why -o json`.",
     {{"lsn", Form::lsn, "explain it for this record"}},
     "URL/v1/why"},
    {"GET",
     "/v1/events",
     Does::events,
     Right::read,
     "What happened to the members, oldest first, as `raftctl events -o json`.",
     {{"count", Form::number, "how many of the last ones; default 20"}},
     "URL/v1/events"},
    {"GET",
     "/v1/watch",
     Does::watch,
     Right::read,
     "The three documents above as a stream of events called `status`, `why` and `events`: at once, then "
     "when they "
     "change, looked at once a second.",
     {},
     "-N URL/v1/watch"},
    {"GET",
     "/",
     Does::page,
     kOpen,
     "A page for people, which shows the cluster as it is at the moment.",
     {},
     "URL/"},
    {"GET",
     "/metrics",
     Does::metrics,
     Right::read,
     "All members' metrics and the gate's own, for Prometheus.",
     {},
     "URL/metrics"},
    {"GET",
     "/healthz",
     Does::healthz,
     kOpen,
     "200 while this process lives, whatever the cluster does.",
     {},
     "URL/healthz"},
    {"GET",
     "/readyz",
     Does::readyz,
     kOpen,
     "200 if appends are accepted, else 503 with the reason.",
     {},
     "URL/readyz"},
};

const std::vector<std::string_view> kFramings{"lines", "nul", "length"};
const std::vector<std::string_view> kFormats{"jsonl", "lines", "nul", "length", "raw"};
const std::vector<std::string_view> kData{"auto", "text", "base64"};

bool is_number(std::string_view text) {
    uint64_t value = 0;
    const auto [end, failed] = std::from_chars(text.data(), text.data() + text.size(), value);
    return failed == std::errc() && end == text.data() + text.size() && value > 0 &&
           value < uint64_t{1} << 53;
}

Error no_choice(std::string_view value, std::span<const std::string_view> words) {
    std::string list;
    for (std::string_view word : words) list += (list.empty() ? "" : ", ") + std::string(word);
    const auto near = conf::nearest(value, words);
    return error(Errc::bad_input, "is one of " + list,
                 near ? "did you mean " + std::string(*near) + "?" : "");
}

/// What a value of that form has to be; nothing: it is.
std::optional<Error> fault_in(Form form, std::string& value) {
    const auto one_of = [&](std::span<const std::string_view> words) -> std::optional<Error> {
        if (std::find(words.begin(), words.end(), value) != words.end()) return std::nullopt;
        return no_choice(value, words);
    };
    const auto needs = [](const char* what) { return error(Errc::bad_input, what); };
    switch (form) {
        case Form::lsn:
            if (is_number(value)) return std::nullopt;
            return needs("is an LSN, from 1 on");
        case Form::number:
            if (is_number(value)) return std::nullopt;
            return needs("is a number, from 1 on");
        case Form::place: {
            const auto place = view::parse_place(value, 0);
            if (place) return std::nullopt;
            return wrap_error(place.error(), Errc::bad_input, "is no place in the log: " + place.error().what,
                              place.error().hint);
        }
        case Form::duration: {
            const auto time = conf::parse_duration(value);
            if (time && time->ns >= 1'000'000 && time->ns < 3'600'000'000'000'000) return std::nullopt;
            return needs("is a time like 500ms or 2s, from 1ms to 1000h");
        }
        case Form::size:
            if (const auto bytes = conf::parse_bytes(value); bytes && *bytes > 0) return std::nullopt;
            return needs("is a size like 512, 64KiB or 10GiB");
        case Form::flag:
            if (value.empty() || value == "1") value = "true";  // `?follow` alone
            if (value == "0") value = "false";
            if (value == "true" || value == "false") return std::nullopt;
            return needs("is true or false");
        case Form::framing: return one_of(kFramings);
        case Form::format: return one_of(kFormats);
        case Form::data: return one_of(kData);
        case Form::name:
            if (!value.empty() && value.size() <= kNameBytesMax) return std::nullopt;
            return needs("must have 1 to 128 bytes");
        case Form::opaque:
            if (!value.empty()) return std::nullopt;
            return needs("must not be empty");
    }
    return std::nullopt;
}

std::vector<std::string_view> split(std::string_view text, char at) {
    std::vector<std::string_view> parts;
    for (size_t end = text.find(at); end != std::string_view::npos; end = text.find(at)) {
        parts.push_back(text.substr(0, end));
        text.remove_prefix(end + 1);
    }
    parts.push_back(text);
    return parts;
}

bool stands_for_any(std::string_view part) {
    return !part.empty() && part.front() >= 'A' && part.front() <= 'Z';
}

/// Whether the path is of that route; `item` is the part that may be anything.
bool matches(const Route& route, std::string_view path, std::string& item) {
    const size_t slash = route.path.rfind('/') + 1;
    if (!stands_for_any(route.path.substr(slash))) return path == route.path;
    if (!path.starts_with(route.path.substr(0, slash)) || path.size() == slash) return false;
    const std::string_view rest = path.substr(slash);
    if (rest.find('/') != std::string_view::npos) return false;
    const auto text = decoded(rest);
    if (text) item = *text;
    return text.has_value();
}

Problem no_such_path(std::string_view path) {
    std::vector<std::string_view> paths;
    for (const Route& route : kRoutes) paths.push_back(route.path);
    const auto near = conf::nearest(path, paths);
    return {404,
            error(Errc::not_found, "there is nothing at " + std::string(path.substr(0, 200)),
                  near ? "did you mean " + std::string(*near) + "?" : "docs/http.md lists what there is")};
}

std::optional<Problem> take_parameter(const Route& route, std::string_view pair, Call& into) {
    const size_t equals = std::min(pair.find('='), pair.size());
    const auto name = decoded(pair.substr(0, equals));
    auto value = decoded(pair.substr(std::min(equals + 1, pair.size())));
    if (!name || !value)
        return Problem{400, error(Errc::bad_input,
                                  "`" + std::string(pair.substr(0, 200)) + "` has a % without two digits",
                                  "a percent sign itself is %25")};
    std::vector<std::string_view> names;
    const Parameter* found = nullptr;
    for (const Parameter& one : route.parameters) {
        names.push_back(one.name);
        if (one.name == *name) found = &one;
    }
    if (found == nullptr) {
        const auto near = conf::nearest(*name, names);
        std::string list;
        for (std::string_view one : names) list += (list.empty() ? "it takes " : ", ") + std::string(one);
        return Problem{400, error(Errc::bad_input,
                                  std::string(route.method) + " " + std::string(route.path) +
                                      " has no parameter `" + name->substr(0, 200) + "`",
                                  near           ? "did you mean " + std::string(*near) + "?"
                                  : list.empty() ? "it takes none"
                                                 : list)};
    }
    if (auto fault = fault_in(found->form, *value)) {
        fault->what = *name + "=" + value->substr(0, 200) + ": " + *name + " " + fault->what;
        return Problem{400, std::move(*fault)};
    }
    if (!into.given.emplace(*name, std::move(*value)).second)
        return Problem{400, error(Errc::bad_input, *name + " is given twice", "leave out one of them")};
    return std::nullopt;
}

}  // namespace

std::span<const Route> routes() { return kRoutes; }

uint64_t Call::number(std::string_view name) const {
    const std::string value = text(name);
    uint64_t number = 0;
    std::from_chars(value.data(), value.data() + value.size(), number);
    return number;
}

std::optional<std::string> decoded(std::string_view text) {
    std::string out;
    for (size_t i = 0; i < text.size(); ++i) {
        if (text[i] != '%') {
            out += text[i];
            continue;
        }
        unsigned byte = 0;
        const char* digits = text.data() + i + 1;
        if (i + 2 >= text.size()) return std::nullopt;
        if (std::from_chars(digits, digits + 2, byte, 16).ptr != digits + 2) return std::nullopt;
        out += static_cast<char>(byte);
        i += 2;
    }
    return out;
}

std::optional<Problem> find_route(std::string_view method, std::string_view target, Call& into) {
    const size_t mark = std::min(target.find('?'), target.size());
    const std::string_view path = target.substr(0, mark);
    std::string allow;
    for (const Route& route : kRoutes) {
        if (!matches(route, path, into.item)) continue;
        if (route.method == method) into.route = &route;
        allow += (allow.empty() ? "" : ", ") + std::string(route.method);
    }
    if (allow.empty()) return no_such_path(path);
    if (into.route == nullptr) {
        Problem problem{405, error(Errc::bad_input, std::string(path) + " takes " + allow + ", not " +
                                                        std::string(method.substr(0, 20)))};
        problem.allow = allow;
        return problem;
    }
    for (std::string_view pair : split(target.substr(std::min(mark + 1, target.size())), '&'))
        if (!pair.empty())
            if (auto problem = take_parameter(*into.route, pair, into)) return problem;
    for (const Parameter& one : into.route->parameters)
        if (one.needed && !into.has(one.name))
            return Problem{
                400, error(Errc::bad_input, std::string(one.name) + " is missing: " + std::string(one.what))};
    return std::nullopt;
}

}  // namespace raftd::gate
