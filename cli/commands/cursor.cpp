// `raftctl cursor`: named positions of readers, kept by the cluster.
#include <algorithm>

#include "cli/cluster/loss.h"
#include "cli/text/flags.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

struct CursorOptions {
    std::string name;
    uint64_t lsn = 0;
    bool hold = false;     // --hold
    std::string hold_max;  // --hold-max SIZE: the hold ends where it keeps more
    Consent consent;       // set, delete
};

Json json_of(const client::Cursor& cursor) {
    return Json::object()
        .add("name", cursor.name)
        .add("lsn", raw(cursor.lsn))
        .add("hold", cursor.hold)
        .add("hold_max_bytes", if_any(cursor.hold_bytes_max))
        .add("hold_over", cursor.hold_over)
        .add("set_ms", cursor.set_ms);
}

/// If the cursor then holds from `lsn` on, or not at all, the policy may at once remove what only it kept.
Result<std::string> loss_without(client::Client& client, const std::string& name, std::optional<Lsn> lsn) {
    TRY(facts, client.retention());
    TRY(from, kept_from(client, facts.policy));
    return loss_by(client, Trim{lsn ? std::min(*lsn, from) : from, name});
}

/// The first LSN that it will hold; nothing: it holds none, or its hold ends at once, as it would keep too
/// much.
Result<std::optional<Lsn>> held_from(client::Client& client, const client::Cursor& cursor) {
    if (!cursor.hold) return std::optional<Lsn>();
    if (cursor.hold_bytes_max == 0) return std::optional(cursor.lsn);
    TRY(facts, client.retention({}, cursor.hold_bytes_max));
    const bool ends = std::max(cursor.lsn, facts.first) < facts.keep_from;
    return ends ? std::nullopt : std::optional(cursor.lsn);
}

std::string hold_text(const client::Cursor& cursor) {
    if (!cursor.hold) return "-";
    std::string text = "hold";
    if (cursor.hold_bytes_max != 0) text += " up to " + text_of_bytes(cursor.hold_bytes_max);
    return cursor.hold_over ? text + ", over" : text;
}

Exit cursor_list(const Context& context) {
    auto connected = connect(context);
    if (!connected) return connected.error();
    auto cursors = connected->client.cursors();
    if (!cursors) return fail_with_cluster(context, *connected, cursors.error());
    std::string text;
    if (context.output == Output::text) {
        std::vector<std::vector<std::string>> rows{{"NAME", "LSN", "HOLD"}};
        for (const client::Cursor& cursor : *cursors)
            rows.push_back({cursor.name, std::to_string(raw(cursor.lsn)), hold_text(cursor)});
        if (cursors->empty())
            note(context, "there is no cursor");
        else
            text = table_text(rows, "lrl");
    } else if (context.output == Output::jsonl) {
        for (const client::Cursor& cursor : *cursors) text += json_of(cursor).line();
    } else {
        Json list = Json::array();
        for (const client::Cursor& cursor : *cursors) list.add(json_of(cursor));
        text = Json::object().add("cursors", list).line();
    }
    write_out(text);
    return finish_output(context, Exit::done);
}

Exit cursor_get(const Context& context, const CursorOptions& options) {
    auto connected = connect(context);
    if (!connected) return connected.error();
    auto cursor = connected->client.cursor(options.name);
    if (!cursor) return fail_with_cluster(context, *connected, cursor.error());
    if (context.output == Output::text)
        write_out(std::to_string(raw(cursor->lsn)) + "\n");
    else
        print_json(json_of(*cursor));
    return finish_output(context, Exit::done);
}

Exit cursor_set(const Context& context, const CursorOptions& options) {
    client::Cursor cursor{options.name, Lsn{options.lsn}, options.hold, 0, 0, false};
    if (!options.hold_max.empty()) {
        auto bytes = conf::parse_bytes(options.hold_max);
        if (!bytes || *bytes == 0)
            return fail(
                context,
                error(Errc::bad_input, "--hold-max needs a size, not \"" + options.hold_max + "\"",
                      "raftctl cursor set " + shell_word(options.name) + " 1 --hold --hold-max 10GiB"));
        cursor.hold = true;
        cursor.hold_bytes_max = *bytes;
    }
    auto connected = connect(context);
    if (!connected) return connected.error();
    auto keeps = held_from(connected->client, cursor);
    auto loss = keeps ? loss_without(connected->client, cursor.name, *keeps) : keeps.error();
    if (auto ended = refused(context, *connected, options.consent, loss)) return *ended;
    const auto before = connected->client.cursor(cursor.name);
    auto done = connected->client.set_cursor(cursor);
    if (done && before && before->hold && !cursor.hold)
        note(context, cursor.name + " kept the records from LSN " + std::to_string(raw(before->lsn)) +
                          " on, and no longer does: give --hold to keep them");
    if (!done && done.error().code == Errc::not_found)  // trimmed, or beyond the end
        if (const auto log = connected->client.retention())
            return fail_with_cluster(
                context, *connected,
                wrap_error(done.error(), Errc::not_found, done.error().what,
                           "raftctl cursor set " + shell_word(cursor.name) + " " +
                               std::to_string(raw(std::clamp(cursor.lsn, log->first, log->last + 1))) +
                               (!options.hold_max.empty() ? " --hold-max " + shell_word(options.hold_max)
                                : options.hold            ? " --hold"
                                                          : "")));
    if (!done) return fail_with_cluster(context, *connected, done.error());
    if (context.output != Output::text)
        print_json(Json::object().add("name", cursor.name).add("lsn", options.lsn));
    return finish_output(context, Exit::done);
}

Exit cursor_delete(const Context& context, const CursorOptions& options) {
    auto connected = connect(context);
    if (!connected) return connected.error();
    auto loss = loss_without(connected->client, options.name, {});
    if (auto ended = refused(context, *connected, options.consent, loss)) return *ended;
    auto done = connected->client.delete_cursor(options.name);
    if (!done) return fail_with_cluster(context, *connected, done.error());
    if (context.output != Output::text)
        print_json(Json::object().add("name", options.name).add("deleted", true));
    return finish_output(context, Exit::done);
}

}  // namespace

void add_cursor(Command& raftctl) {
    Command& cursor =
        raftctl.add({.name = "cursor",
                     .arguments = "list|get|set|delete",
                     .group = "retention",
                     .summary = "manage named read positions, kept by the cluster",
                     .examples = "raftctl cursor set audit 1 --hold\nraftctl tail --cursor audit --commit"});
    cursor
        .add({.name = "list",
              .summary = "list all cursors",
              .examples = "raftctl cursor list\nraftctl cursor list -o jsonl"})
        .runs(cursor_list);
    Command& get = cursor.add({.name = "get",
                               .summary = "print the next LSN to read",
                               .examples = "raftctl cursor get audit\nraftctl cursor get audit -o json"});
    get.text("CURSOR", get.runs(cursor_get).name, "name of the cursor").required();
    Command& set = cursor.add({.name = "set",
                               .summary = "move a cursor to an LSN, forward or back; create it if needed",
                               .examples = "raftctl cursor set audit 1042\n"
                                           "raftctl cursor set audit 1 --hold-max 10GiB"});
    CursorOptions& options = set.runs(cursor_set);
    set.text("CURSOR", options.name, "name of the cursor").required();
    set.number("LSN", options.lsn, "the next record to read", {1}).required();
    set.flag("--hold", options.hold, "don't let records from this LSN on be trimmed");
    set.text("--hold-max SIZE", options.hold_max, "like --hold, but only until it keeps more than this");
    set.consent(options.consent);
    Command& remove =
        cursor.add({.name = "delete",
                    .summary = "delete a cursor, and its hold",
                    .examples = "raftctl cursor delete audit\nraftctl cursor delete audit --yes"});
    CursorOptions& removed = remove.runs(cursor_delete);
    remove.text("CURSOR", removed.name, "name of the cursor").required();
    remove.consent(removed.consent);
}

}  // namespace raftd::cli
