// raft_scenario runs one script from tests/simulated/scenarios/raft and displays it in the same formats as raftsim. The
// exit code is 0 if the script passes, 1 if it fails or a file cannot be accessed, and 64 on a usage error.
#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <iterator>

#include "raft/text.h"
#include "sim/history/explain.h"
#include "sim/simulation.h"
#include "tests/simulated/scenarios/shrink.h"
#include "tests/support/raft_script.h"
#include "tests/support/raft_script_parser.h"
#include "view/timeline/page.h"

namespace raftd::raft::test {
namespace {

using sim::History;

constexpr int kExitUsage = 64;
constexpr const char* kHelp =
    "usage: raft_scenario FILE [--html PAGE] [--explain [--index N]]\n"
    "       raft_scenario --shrink SEED [--profile P]\n"
    "\n"
    "Run a scenario script (see tests/simulated/scenarios/raft/README.md) and show its events step by step.\n"
    "\n"
    "  --html PAGE    Write an HTML timeline to PAGE\n"
    "  --explain      Print one line per event; with --index, trace entry N on each member\n"
    "  --shrink SEED  Simulate SEED and reduce a Raft invariant violation to a minimal script\n"
    "  --profile P    Simulator profile for --shrink (default swarm)\n";

uint32_t member_number(NodeId id) { return static_cast<uint32_t>(raw(id)); }

/// Records a script's events as a History. The script's clock does not advance while messages are delivered,
/// so the recorder assigns each event one millisecond, which is displayed as a step.
class HistoryRecorder : public ScriptObserver {
public:
    History history;
    std::string description;  // the first comment
    HistoryRecorder() { history.uses_step_time = true; }

    void on_comment(size_t line, const std::string& text) override {
        std::string words = text.substr(std::min(text.find_first_not_of(' '), text.size()));
        // Strip the hazard mark (docs/internals/hazards.md), which is not useful in a timeline.
        if (const size_t mark = words.find(": "); words[0] == 'H' && mark < 4) words.erase(0, mark + 2);
        if (line == comment_line_ + 1 && !history.events.empty()) {
            history.events.back().text += " " + words;
        } else {
            step();
            history.add({now_, History::Kind::note, 0, 0, words});
        }
        comment_line_ = line;
        if (!begun_) description = history.events.back().text;
    }
    void before_command(size_t line, const std::string& command) override {
        begun_ = true;
        step();
        history.on_command(now_, static_cast<uint32_t>(line), command);
        command_ = Command(command);
    }
    void after_command(Cluster& cluster) override {
        if (!cluster.on_step) install_hooks(cluster);
        for (NodeId id : cluster.ids())
            if (!cluster.member(id).core && up_.erase(id) > 0) history.on_stopped(now_, member_number(id), "crashes");
        record_link_changes(cluster);
    }

private:
    void step() { now_ = now_ + milliseconds(1); }
    void install_hooks(Cluster& cluster) {
        cluster.on_step = [this](NodeId id, const Event& event) { on_step(id, event); };
        cluster.on_collect = [this, &cluster](NodeId id, const Output& output) {
            on_collect(id, *cluster.member(id).core, output);
        };
        cluster.on_send = [this](const Packet& packet) {
            history.on_sent(now_, member_number(packet.from), member_number(packet.to), packet.message);
        };
    }
    void on_step(NodeId id, const Event& event) {
        step();
        const uint32_t member = member_number(id);
        if (const auto* message = std::get_if<ev::Message>(&event.payload))
            history.on_arrived(now_, member_number(message->from), member, message->message);
        if (const auto* read = std::get_if<ev::Read>(&event.payload))
            history.add({now_, History::Kind::read, member, 0,
                         "Read " + std::to_string(raw(read->id)) + " begins on " + to_text(id),
                         "the read must observe every entry that is already committed", to_text(event)});
        if (const auto* proposal = std::get_if<ev::Propose>(&event.payload);
            proposal != nullptr && command_.word(0) == "propose" && !proposal->entries.empty()) {
            history.on_append_submitted(now_, member, static_cast<uint32_t>(proposal->entries.size()));
            pending_.push_back({id, proposal->entries.back().id, proposal->entries.front().id.index});
        }
    }
    void on_collect(NodeId id, const Core& core, const Output& output) {
        if (up_.insert(id).second) return history.on_started(now_, member_number(id), core);
        history.on_turn(now_, member_number(id), core);
        for (const auto& [read, index] : output.reads)
            history.add({now_, History::Kind::read, member_number(id), 0,
                         "Read " + std::to_string(raw(read)) + " is confirmed on " + to_text(id) + " at entry " +
                             std::to_string(raw(index)),
                         "a majority acknowledged the leader after the read began"});
        std::erase_if(pending_, [&](const PendingProposal& proposal) {
            if (proposal.leader != id) return false;
            const bool is_lost = output.in_doubt_after && proposal.last.index > *output.in_doubt_after;
            const bool is_committed =
                core.commit() >= proposal.last.index && core.term_at(proposal.last.index) == proposal.last.term;
            if (is_lost || is_committed)
                history.on_append_outcome(now_, member_number(id),
                                          is_committed ? History::Outcome::committed : History::Outcome::unknown,
                                          is_committed ? raw(proposal.first) : 0);
            return is_lost || is_committed;
        });
    }
    void record_link_changes(const Cluster& cluster) {
        if (cluster.blocked_links == cut_) return;
        for (const auto& [from, to] : cut_)
            if (!cluster.blocked_links.contains({from, to}))
                history.on_link_blocked(now_, member_number(from), member_number(to), false);
        for (const auto& [from, to] : cluster.blocked_links)
            history.on_link_blocked(now_, member_number(from), member_number(to), true);
        cut_ = cluster.blocked_links;
        const std::string& word = command_.word(0);
        std::string words = "All links are restored";
        if (word == "isolate") words = command_.word(1) + " is isolated from all other members";
        if (word == "cut")
            words = command_.has("oneway")
                        ? "Messages from " + command_.word(1) + " to " + command_.word(2) + " are dropped"
                        : "The link between " + command_.word(1) + " and " + command_.word(2) + " is down";
        history.add({now_, History::Kind::link_changed, 0, 0, words});
    }

    struct PendingProposal {
        NodeId leader;
        EntryId last;
        Index first;
    };
    Instant now_{};
    Command command_{""};
    bool begun_ = false;
    size_t comment_line_ = 0;
    std::set<NodeId> up_;
    std::set<std::pair<NodeId, NodeId>> cut_;
    std::vector<PendingProposal> pending_;
};

/// Derives a title from a file name: `learner_never_counts.txt` becomes "Learner never counts".
std::string title_of(const std::string& file) {
    std::string title = std::filesystem::path(file).stem().string();
    std::replace(title.begin(), title.end(), '_', ' ');
    if (!title.empty() && title[0] >= 'a' && title[0] <= 'z') title[0] = static_cast<char>(title[0] - 'a' + 'A');
    return title;
}

int fail(const std::string& message) {
    std::fprintf(stderr, "raft_scenario: %s\n", message.c_str());
    return 1;
}

struct ScenarioOptions {
    std::string file, html;
    bool explain = false;
    std::optional<uint64_t> index, seed;
    sim::Profile profile = sim::Profile::swarm;
};

int shrink_run(const ScenarioOptions& arguments) {
    sim::SimulationOptions options;
    options.seed = *arguments.seed;
    options.profile = arguments.profile;
    options.history = true;
    const sim::SimulationResult run = sim::run_simulation(options);
    if (run.failure == sim::FailureKind::none) return fail("cannot shrink: the run does not fail");
    const std::optional<MinimalScenario> minimal = shrink(*run.history);
    if (!minimal) return fail("cannot reproduce the failure as a script: " + run.message);
    std::printf("# %s. Found by raftsim --seed %llu --profile %s: %s\n", minimal->failure.c_str(),
                static_cast<unsigned long long>(*arguments.seed), std::string(text_of(arguments.profile)).c_str(),
                run.message.c_str());
    for (const std::string& command : minimal->commands) std::printf("(%s)\n", command.c_str());
    std::fprintf(stderr, "reduced %zu commands to %zu\n", minimal->original_size, minimal->commands.size());
    return 0;
}

int show(const ScenarioOptions& arguments) {
    std::ifstream in(arguments.file, std::ios::binary);
    const std::string script{std::istreambuf_iterator<char>(in), {}};
    if (script.empty()) return fail("cannot read " + arguments.file);
    HistoryRecorder recorder;
    const ScriptResult result = run_script(script, &recorder);
    if (!result.failure.empty())
        recorder.history.add(
            {recorder.history.end, History::Kind::run_failed, 0, 0, "The script fails: " + result.failure});
    if (arguments.explain) std::fputs(sim::explain(recorder.history, arguments.index).c_str(), stdout);
    if (!arguments.html.empty()) {
        std::ofstream page(arguments.html, std::ios::binary);
        page << view::render_timeline_page(recorder.history, {.title = title_of(arguments.file),
                                                              .description = recorder.description,
                                                              .command = "raft_scenario " + arguments.file});
        page.close();
        if (!page.good()) return fail("cannot write " + arguments.html);
    }
    return result.failure.empty() ? 0 : fail(result.failure);
}

}  // namespace

int run(int argc, char** argv) {
    ScenarioOptions arguments;
    for (int i = 1; i < argc; ++i) {
        const std::string word = argv[i];
        const bool more = i + 1 < argc;
        if (word == "--help" || word == "-h") {
            std::fputs(kHelp, stdout);
            return 0;
        }
        if (word == "--explain") {
            arguments.explain = true;
        } else if (word == "--html" && more) {
            arguments.html = argv[++i];
        } else if (word == "--shrink" && more) {
            arguments.seed = std::strtoull(argv[++i], nullptr, 0);
        } else if (word == "--profile" && more && sim::parse_profile(argv[i + 1])) {
            arguments.profile = *sim::parse_profile(argv[++i]);
        } else if (word == "--index" && more) {
            arguments.index = std::strtoull(argv[++i], nullptr, 10);
        } else if (arguments.file.empty() && !word.starts_with("-")) {
            arguments.file = word;
        } else {
            fail("invalid argument " + word + "; see raft_scenario --help");
            return kExitUsage;
        }
    }
    if (arguments.seed) return shrink_run(arguments);
    if (!arguments.file.empty()) return show(arguments);
    std::fputs(kHelp, stderr);
    return kExitUsage;
}

}  // namespace raftd::raft::test

int main(int count, char** arguments) { return raftd::raft::test::run(count, arguments); }
