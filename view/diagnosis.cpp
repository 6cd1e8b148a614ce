#include "view/diagnosis.h"

#include <algorithm>

#include "view/advice.h"
#include "view/text.h"

namespace raftd::view {
namespace {

std::string seconds_text(uint64_t ms) { return text_of_duration(milliseconds(static_cast<int64_t>(ms))); }

class Diagnosis {
public:
    Diagnosis(const ClusterView& view, const std::map<std::string, LastWords>& words)
        : view_(view), words_(words) {}

    std::vector<Finding> run(uint64_t lsn) {
        if (view_.state == ClusterState::unknown) {
            nobody_answers();
        } else if (view_.leader == nullptr) {
            no_leader();
        } else if (view_.leader->status->transfer_to() != 0) {
            transfer();
        }
        halves();
        for (const MemberView& member : view_.members) look_at(member);
        for (const MemberView& other : view_.others) stranger(other);
        for (const GatewayView* gateway : failed_gateways(view_))
            add({"gateway_down", gateway->member,
                 "the gateway of " + gateway->member + " at " + gateway->url +
                     " is down: " + gateway->failure,
                 "raftctl start " + gateway->member +
                     (words_.contains(gateway->member) ? "" : " on its machine")});
        if (view_.leader != nullptr) behind();
        if (view_.leader != nullptr) refused();
        if (lsn != 0) record(lsn);
        std::stable_sort(found_.begin(), found_.end(),
                         [](const Finding& a, const Finding& b) { return a.blocks > b.blocks; });
        return std::move(found_);
    }

private:
    void add(Finding finding) { found_.push_back(std::move(finding)); }

    static bool reachable(const MemberView& member) { return member.status.has_value(); }
    const MemberView* find(uint64_t id) const {
        for (const MemberView& member : view_.members)
            if (member.id == id) return &member;
        return nullptr;
    }

    void nobody_answers() {
        if (!view_.led_by.empty())
            return add({"leader_unreachable", view_.led_by,
                        view_.led_by + " leads, as the others say, and doesn't answer here",
                        "check the network between this machine and " + view_.led_by, true});
        const bool idle = std::any_of(words_.begin(), words_.end(),
                                      [](const auto& one) { return one.second.here && !one.second.runs; });
        // Where all run, what helps one of them helps.
        const MemberView* first = nullptr;
        for (const MemberView& member : view_.members)
            if (first == nullptr || (member.denied && !first->denied)) first = &member;
        if (first != nullptr && first->denied)
            return add({"denied", "", "the members run, and don't let this client in: " + first->failure,
                        way_in(first->reason), true});
        const auto foreign = std::ranges::find_if(view_.members, &MemberView::other_cluster);
        if (foreign != view_.members.end())
            return add({"other_cluster", "",
                        "another cluster answers at the addresses in cluster.toml: " + foreign->failure,
                        kCorrectId, true});
        const auto words = first == nullptr ? words_.end() : words_.find(first->name);
        const bool here = words != words_.end() && words->second.here;
        Finding finding{"nobody_answers", "", "no member of the cluster answers",
                        idle ? "raftctl start" : "start the members on their machines: raftctl start", true};
        if (!idle && here) {
            Finding of_first = absent(*first);
            finding.hint = std::move(of_first.hint);
            finding.restarts = std::move(of_first.restarts);
        }
        add(std::move(finding));
    }

    /// Appends are refused, and nothing else that was found says why.
    void refused() {
        const bool said =
            std::any_of(found_.begin(), found_.end(), [](const Finding& one) { return one.blocks; });
        if (said || view_.refused.empty()) return;
        const bool lacks_majority = view_.refusal() == Reason::no_majority;
        const Finding finding{
            view_.refused, "", "appends are refused: " + refusal_text(view_),
            lacks_majority ? "check the network between the members: raftctl events" : "raftctl wait healthy",
            true};
        add(lacks_majority && !view_.voters_up().decide() ? with_start_hint(finding) : finding);
    }

    void transfer() {
        const MemberView* to = find(view_.leader->status->transfer_to());
        std::string name = to != nullptr ? to->name : "another member";
        add({"transfer", name,
             view_.leader->name + " hands leadership over to " + name +
                 ": appends wait until it leads, and go on after " +
                 seconds_text(view_.leader->status->election_timeout_ms()) + " at the latest",
             "raftctl wait leader", true});
    }

    /// The newest configuration that any member reports.
    const pb::Status* newest() const {
        const pb::Status* found = nullptr;
        for (const MemberView& member : view_.members)
            if (member.status && (found == nullptr || member.status->config_index() > found->config_index()))
                found = &*member.status;
        return found;
    }

    void no_leader() {
        if (newest()->config_joint() && !joint_whole()) return;  // halves() says what is missing
        if (const VoterCount up = view_.voters_up(); !up.decide())
            return add(
                with_start_hint({"no_quorum",
                                 "",
                                 "only " + std::to_string(up.counted) + " of " + std::to_string(up.all) +
                                     " voters answer, " + std::to_string(up.needed()) + " are needed",
                                 {},
                                 true}));
        links();
        // One whose disk is full still has room for a vote, until its writes wait.
        const VoterCount voting = view_.voters([](const MemberView& one) {
            return reachable(one) && std::none_of(one.status->alarms().begin(), one.status->alarms().end(),
                                                  [](const std::string& text) {
                                                      const Alarm* alarm = find_alarm(text);
                                                      return alarm != nullptr &&
                                                             (alarm->kind == AlarmKind::disk_stalled ||
                                                              alarm->kind == AlarmKind::log_removed);
                                                  });
        });
        add({"no_leader", "",
             "a majority answers, but there is no leader: " +
                 (voting.decide() ? "an election is in progress, or they can't reach each other"
                                  : "too few voters can write their vote: " + cant_write_text(view_)),
             "raftctl wait leader; if that times out, look for peer_lost and peer_refused in raftctl logs",
             true});
    }

    /// Without a leader: which members can't reach each other.
    void links() {
        for (const MemberView& from : view_.members) {
            if (!reachable(from)) continue;
            for (const pb::LinkStatus& link : from.status->links()) {
                const MemberView* to = find(link.id());
                if (link.connected() || to == nullptr || !reachable(*to) || from.id > to->id) continue;
                add(not_linked(from, *to, link));
            }
        }
    }

    /// A member as another one, or it itself, has it.
    static pb::MemberInfo info_of(const MemberView& of, const MemberView& by) {
        for (const pb::MemberInfo& info : by.status->members())
            if (info.id() == of.id) return info;
        return {};
    }
    /// One member dials another at an address where that isn't: they moved without the cluster.
    Finding not_linked(const MemberView& from, const MemberView& to, const pb::LinkStatus& link) const {
        const std::string dialed = info_of(to, from).peer(), own = info_of(to, to).peer();
        Finding found{"not_connected", from.name,
                      from.name + " isn't connected to " + to.name + " at " + dialed +
                          (link.failure().empty() ? "" : ": " + link.failure()),
                      link.hint().empty()
                          ? "check the network between their machines: raftctl events " + from.name
                          : link.hint()};
        if (own.empty() || own == dialed) return found;
        found.what += "; " + to.name + " listens at " + own;

        std::string set = "raftctl member set " + to.name + " --peer " + own;
        const auto client = [&](const MemberView& by) { return info_of(to, by).client(); };
        if (client(to) != client(from)) set += " --client " + client(to);
        found.hint = view_.leader != nullptr
                         ? set
                         : "set that address for " + to.name + " in the cluster.toml of " + from.name +
                               ", then: raftctl restart " + from.name;
        return found;
    }

    /// Returns `finding` with the hint for a cluster in which too few members respond.
    Finding with_start_hint(Finding finding) const {
        std::string idle;
        std::vector<std::string> silent;
        const bool enough =
            view_.voters([](const MemberView& one) { return reachable(one) || one.denied; }).decide();
        for (const MemberView& member : view_.members) {
            if (member.denied && enough) {
                finding.hint = way_in(member.reason);
                return finding;
            }
            const auto words = words_.find(member.name);
            if (reachable(member) || words == words_.end() || !words->second.here) continue;
            if (words->second.runs)
                silent.push_back(member.name);
            else if (words->second.has_data)
                idle += " " + member.name;
        }
        if (idle.empty() && !silent.empty()) return with_restart_hint(std::move(finding), std::move(silent));
        finding.hint = idle.empty() ? recovery_hint() : "raftctl start" + idle;
        return finding;
    }

    /// Returns the hint for a cluster whose missing members cannot be started from this machine.
    std::string recovery_hint() const {
        const auto survivor = std::ranges::find_if(words_, [this](const auto& one) {
            const MemberView* member = view_.find(one.first);
            return one.second.here && one.second.has_data && member != nullptr && reachable(*member);
        });
        const bool here = survivor != words_.end();
        std::string elsewhere;  // their disks may be whole
        for (const MemberView& member : view_.members)
            if (!reachable(member) && !words_.contains(member.name)) elsewhere += " " + member.name;
        return (elsewhere.empty() ? "the missing members' data is gone: "
                                  : "raftctl start " + elsewhere.substr(1) +
                                        " on their machines; only if their disks are lost for good: ") +
               "raftctl recover --force-new-cluster " +
               (here ? survivor->second.data_dir : "DATA_DIR, on a survivor");
    }

    struct Half {
        std::string missing;
        bool decides = false;
    };
    template <class Ids>
    Half half_of(const Ids& ids) const {
        Half half;
        int up = 0;
        for (uint64_t id : ids) {
            const MemberView* member = find(id);
            bool there = member != nullptr && reachable(*member);
            up += there;
            if (!there)
                half.missing += (half.missing.empty() ? "" : ", ") +
                                (member != nullptr ? member->name : "member " + std::to_string(id));
        }
        half.decides = up * 2 > ids.size();
        return half;
    }
    bool joint_whole() const {
        return half_of(newest()->voters()).decides && half_of(newest()->next_voters()).decides;
    }

    /// A joint configuration needs a majority of each half.
    void halves() {
        if (newest() == nullptr || !newest()->config_joint()) return;
        for (bool is_new : {false, true}) {
            Half half = half_of(is_new ? newest()->next_voters() : newest()->voters());
            if (half.decides) continue;
            add(with_start_hint({"joint_half",
                                 "",
                                 std::string("the membership change waits for a majority of its ") +
                                     (is_new ? "new" : "old") + " half; missing: " + half.missing,
                                 {},
                                 true}));
        }
    }

    void look_at(const MemberView& member) {
        if (!reachable(member) && member.name == view_.led_by) return;  // said already
        if (!reachable(member)) return add(absent(member));
        if (member.silent)
            silent(member);
        else if (!member.linked && view_.leader != nullptr)
            not_connected(member);
        if (member.status->has_install()) fetches(member);
        const Alarm* first = cant_write(member);  // what keeps it from writing stalls the disk, too
        for (const std::string& alarm : member.status->alarms()) {
            const Alarm* known = find_alarm(alarm);
            if (known == nullptr || known->kind != AlarmKind::disk_stalled || known == first)
                look_at(member, alarm);
        }
    }

    void not_connected(const MemberView& member) {
        const std::string own = info_of(member, member).peer();
        for (const pb::LinkStatus& link : view_.leader->status->links())
            if (link.id() == member.id && !own.empty() && own != info_of(member, *view_.leader).peer())
                return add(not_linked(*view_.leader, member, link));
        add({"not_connected", member.name,
             member.name + " is up and " + member.failure + " (" + view_.leader->name + ")",
             !member.hint.empty()
                 ? member.hint
                 : "raftctl events " + member.name + " shows its links; check the network between them"});
    }

    void stranger(const MemberView& other) {
        if (was_removed(other))
            return add({"not_a_member", other.name,
                        other.name + " runs, but isn't a member any more: it was removed from the cluster",
                        "raftctl stop " + other.name + " on its machine ends it; raftctl member add " +
                            other.name + " --local makes a new member there, under a new id"});
        add({"not_a_member", other.name, other.name + " runs, but isn't a member yet",
             "give the same raftctl member add or replace again to finish it"});
    }

    /// Its log ends before the leader's begins: it catches up by a snapshot.
    void fetches(const MemberView& member) {
        const pb::InstallStatus& install = member.status->install();
        const MemberView* from = find(install.from());
        std::string what = member.name + " fetches a snapshot from " +
                           (from != nullptr ? from->name : "the leader") + ": " + text_of(install);
        if (!install.why().empty()) what += "; it waits: " + install.why();
        add({"snapshot_install", member.name, what, "raftctl wait caught-up " + member.name});
    }

    /// The member's answer shows which direction is cut: whether it hears the leader.
    void silent(const MemberView& member) {
        const std::string& leader = view_.leader->name;
        bool hears = member.status->leader() == view_.leader->id &&
                     member.status->term() == view_.leader->status->term();
        add({"link_cut", member.name,
             "nothing gets from " +
                 (hears ? member.name + " to the leader " + leader
                        : "the leader " + leader + " to " + member.name) +
                 ", though they are connected",
             "raftctl events " + member.name + " shows its links; check that way of the network"});
    }

    void look_at(const MemberView& member, const std::string& alarm) {
        const AlarmParts parts = split_alarm(alarm);
        const std::string word(parts.name);
        const Alarm* known = find_alarm(alarm);
        if (known == nullptr)
            return add(
                {word, member.name, member.name + " has the alarm " + alarm, "raftctl logs " + member.name});
        const bool blocks = known->cant_write != nullptr && !view_.refused.empty() &&
                            (&member == view_.leader || word == view_.refused);
        std::string more = parts.detail == known->detail ? "" : " (" + std::string(parts.detail) + ")";
        if (known->kind == AlarmKind::disk_stalled && member.status->unsynced_ms() != 0)
            more = " (a write waits for its sync for " + seconds_text(member.status->unsynced_ms()) + ")";
        const auto words = words_.find(member.name);
        if (known->kind == AlarmKind::log_removed && words != words_.end() && words->second.has_data)
            return add(
                with_restart_hint({word,
                                   member.name,
                                   member.name + " runs, and its folder was moved: it can't write any more",
                                   {},
                                   blocks},
                                  {member.name}));
        // The leader says it of another one.
        const std::string subject = known->kind == AlarmKind::clock_skew ? named_in(alarm) : "";
        if (!subject.empty())
            return add({word, subject, subject + " " + known->what + more,
                        hint_of(*known, subject, view_.members.size() == 1)});
        if (known->kind == AlarmKind::disk_full)
            more = " (" + text_of_bytes(member.status->disk_free_bytes()) + ")";
        add({word, member.name, member.name + " " + known->what + more,
             hint_of(*known, member.name, view_.members.size() == 1), blocks});
    }

    /// `member=n2` in an alarm; empty: it has none.
    static std::string named_in(const std::string& alarm) {
        constexpr std::string_view kMember = " member=";
        const size_t at = alarm.find(kMember);
        if (at == std::string::npos) return {};
        const size_t begin = at + kMember.size();
        return alarm.substr(begin, alarm.find(' ', begin) - begin);
    }

    /// Why a member doesn't answer.
    Finding absent(const MemberView& member) const {
        const std::string &name = member.name, &failure = member.failure;
        const auto found = words_.find(name);
        const LastWords words = found == words_.end() ? LastWords() : found->second;
        if (member.other_cluster && view_.up() == 0)
            return {"other_cluster", name,
                    name + "'s address " + member.client + " is that of another cluster", kCorrectId};
        if (member.other_cluster)
            return {"other_cluster", name,
                    "at " + name + "'s address " + member.client + " another cluster answers: " + failure,
                    "stop that one, or give the member another address: raftctl member set " + name +
                        " --peer HOST:PORT --client HOST:PORT"};
        if (member.denied)
            return {"denied", name,
                    name +
                        (member.reason == Reason::peer_certificate_untrusted ||
                                 member.reason == Reason::peer_certificate_expired
                             ? " runs, and this client doesn't let it in: "
                             : " runs, and doesn't let this client in: ") +
                        failure,
                    way_in(member.reason)};
        if (member.reason == Reason::name_unresolved && (!words.here || words.runs))
            return {"name_unresolved", name, "cannot reach " + name + " at " + member.client + ": " + failure,
                    "check the name, the name server and /etc/hosts"};
        if (!words.here) {
            // Nothing came in time: a process may hang there, and start would be content with it.
            Finding down{"member_down", name, name + " at " + member.client + " doesn't answer: " + failure,
                         "raftctl start " + name};
            if (member.reason == Reason::response_timeout) down = with_restart_hint(std::move(down), {name});
            down.hint += " on its machine";
            return down;
        }
        if (words.runs) return diagnose_running_member(member, words);
        if (!words.has_data) {
            const Finding lost{"member_down", name,
                               name + " has lost its data: nothing is in " + words.data_dir,
                               "raftctl member replace " + name + " --local"};
            return view_.voters_up().decide() ? lost : with_start_hint(lost);
        }
        if (!words.ending.why.empty())
            return {"member_ended", name, name + " ended by itself: " + words.ending.why,
                    words.ending.hint.empty() ? "raftctl logs " + name : words.ending.hint};
        return {"member_down", name, name + " isn't running", "raftctl start " + name};
    }

    void behind() {
        const pb::Status& leader = *view_.leader->status;
        for (const auto& follower : leader.followers()) {
            const MemberView* member = find(follower.id());
            if (member == nullptr || !reachable(*member) || !follower.connected()) continue;
            // Before its first answer the leader knows of nothing.
            const uint64_t has =
                follower.match_index() != 0 ? follower.match_index() : member->status->last_index();
            const uint64_t missing = leader.last_index() - std::min(leader.last_index(), has);
            if (missing < 1000) continue;
            add({member->voter ? "follower_behind" : "learner_behind", member->name,
                 member->name + " is " + std::to_string(missing) + " entries behind" +
                     (member->voter ? "" : "; it votes once it has caught up"),
                 "raftctl wait caught-up " + member->name});
        }
    }

    /// The member with the longest log: the leader, if there is one.
    const MemberView* longest() const {
        const MemberView* best = view_.leader;
        for (const MemberView& member : view_.members)
            if (view_.leader == nullptr && member.status &&
                (best == nullptr || member.status->last_lsn() > best->status->last_lsn()))
                best = &member;
        return best;
    }

    void record(uint64_t lsn) {
        const MemberView* best = longest();
        if (best == nullptr) return;
        const pb::Status& status = *best->status;
        std::string name = "record " + std::to_string(lsn);
        if (lsn < status.first_lsn())
            add({"lsn_trimmed", "",
                 name + " was trimmed; the first there is has LSN " + std::to_string(status.first_lsn()),
                 "raftctl tail --from first"});
        else if (lsn <= status.commit_lsn())
            add({"lsn_committed", "", name + " is committed", "raftctl get " + std::to_string(lsn)});
        else if (lsn > status.last_lsn() && view_.leader == nullptr)
            add({"lsn_waits", "",
                 name + " isn't in the logs of the members that answer; others may have it, and there is no "
                        "leader",
                 "raftctl wait leader", true});
        else if (lsn > status.last_lsn())
            add({"lsn_beyond_end", "",
                 name + " doesn't exist: the last one has LSN " + std::to_string(status.last_lsn()),
                 "raftctl tail -n 1"});
        else
            add({"lsn_waits", "",
                 name + " is in the log of " + best->name + " and not known to be on a majority: " +
                     (view_.leader == nullptr ? "there is no leader" : holders(lsn, status)),
                 "raftctl wait lsn " + std::to_string(lsn), true});
    }

    std::string holders(uint64_t lsn, const pb::Status& leader) const {
        std::string without;
        for (const auto& follower : leader.followers()) {
            const MemberView* member = find(follower.id());
            if (member != nullptr && member->voter && follower.match_lsn() < lsn)
                without += (without.empty() ? "" : ", ") + member->name;
        }
        return without.empty() ? "the leader's own disk is behind" : "missing on " + without;
    }

    const ClusterView& view_;
    const std::map<std::string, LastWords>& words_;
    std::vector<Finding> found_;
};

}  // namespace

std::vector<Finding> diagnose(const ClusterView& view, const std::map<std::string, LastWords>& words,
                              uint64_t lsn) {
    return Diagnosis(view, words).run(lsn);
}

Json json_of(const ClusterView& view, const std::vector<Finding>& findings) {
    Json list = Json::array();
    for (const Finding& one : findings)
        list.add(Json::object()
                     .add("cause", one.cause)
                     .add("member", if_any(one.member))
                     .add("blocks", one.blocks)
                     .add("what", one.what)
                     .add("hint", one.hint));
    return Json::object().add("state", text_of(view.state)).add("findings", list);
}

}  // namespace raftd::view
