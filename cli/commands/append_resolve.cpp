// `raftctl append --resolve PRODUCER:SEQUENCE[-LAST]`: what became of batches whose outcome is unknown.
#include <charconv>

#include "cli/cluster/connect.h"

namespace raftd::cli {
namespace {

using client::Resolution;

struct WantedBatches {
    std::string producer;
    uint64_t first = 0, last = 0;  // sequences
};

std::optional<WantedBatches> parse(const std::string& text) {
    const size_t colon = text.rfind(':');
    if (colon == std::string::npos || colon == 0) return std::nullopt;
    WantedBatches wanted{text.substr(0, colon), 0, 0};
    const char* end = text.data() + text.size();
    auto [read, failed] = std::from_chars(text.data() + colon + 1, end, wanted.first);
    if (failed != std::errc()) return std::nullopt;
    wanted.last = wanted.first;
    if (read != end && *read == '-') {
        auto [read_last, failed_last] = std::from_chars(read + 1, end, wanted.last);
        if (failed_last != std::errc()) return std::nullopt;
        read = read_last;
    }
    if (read != end || wanted.first == 0 || wanted.last < wanted.first) return std::nullopt;
    return wanted;
}

std::string lsns_of(const Resolution& found) {
    if (found.count == 0) return "committed; its LSN is no longer remembered";
    std::string first = std::to_string(raw(found.first));
    if (found.count == 1) return "committed at LSN " + first;
    return "committed at LSNs " + first + " to " + std::to_string(raw(found.first) + found.count - 1);
}

std::string text_of(const Resolution& found) {
    switch (found.fate) {
        case Resolution::Fate::committed: return lsns_of(found);
        case Resolution::Fate::never: return "never: it isn't in the log and never will be";
        case Resolution::Fate::open:
            return "still open: it isn't in the log, but will be if a process that uses the producer sends "
                   "it";
        case Resolution::Fate::gone:
            return "forgotten: the producer is closed or has expired; it can append nothing more, and "
                   "whether this was committed before isn't known";
    }
    return "?";
}

Exit exit_for(Resolution::Fate fate) {
    switch (fate) {
        case Resolution::Fate::committed: return Exit::done;
        case Resolution::Fate::never: return Exit::not_found;
        case Resolution::Fate::open:
        case Resolution::Fate::gone: break;
    }
    return Exit::unknown;
}

Json json_of(const WantedBatches& wanted, uint64_t sequence, const Resolution& found) {
    return Json::object()
        .add("producer", wanted.producer)
        .add("sequence", sequence)
        .add("outcome", word_of(found.fate))
        .add("lsn", found.count == 0 ? std::nullopt : std::optional(raw(found.first)))
        .add("count", if_any(found.count));
}

}  // namespace

Exit resolve(const Context& context, const std::string& what) {
    auto wanted = parse(what);
    if (!wanted)
        return fail(context,
                    error(Errc::bad_input, "`" + what + "` is not PRODUCER:SEQUENCE, like job:42 or 17:42-45",
                          "raftctl append --resolve 17:42"));
    auto connected = connect(context);
    if (!connected) return connected.error();
    const bool one = wanted->first == wanted->last;
    Json list = Json::array();
    Exit exit = Exit::done;
    for (uint64_t sequence = wanted->first; sequence <= wanted->last; ++sequence) {
        auto found = connected->client.resolve(wanted->producer, sequence, interrupted);
        if (!found) return fail_with_cluster(context, *connected, found.error());
        if (exit != Exit::unknown && found->fate != Resolution::Fate::committed) exit = exit_for(found->fate);
        const Json json = json_of(*wanted, sequence, *found);
        if (context.output == Output::text)
            write_text((one ? "" : std::to_string(sequence) + "  ") + text_of(*found) + "\n");
        else if (one || context.output == Output::jsonl)
            print_json(json);
        else
            list.add(json);
        if (context.output == Output::text && found->fate == Resolution::Fate::open &&
            sequence == wanted->last)
            note_hint(context, "raftctl append --producer " + shell_word(found->producer.name) +
                                   " --resume, with the same input, settles it");
    }
    if (!one && context.output == Output::json) print_json(Json::object().add("batches", list));
    return finish_output(context, exit);
}

}  // namespace raftd::cli
