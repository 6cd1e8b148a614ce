#include "cli/membership/change.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "base/layout.h"
#include "base/shell_quote.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/gateways.h"
#include "cli/framework/deadline.h"
#include "cli/local/exit_reason.h"
#include "cli/local/initial_members.h"
#include "cli/local/supervision.h"
#include "cli/local/systemd.h"
#include "cli/membership/cluster_file.h"
#include "cli/membership/gateway_keys.h"
#include "cli/membership/member_plan.h"
#include "cli/membership/new_member.h"
#include "cli/membership/readdress.h"
#include "conf/config_index.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kRemoteProbeTimeout = seconds(1), kLocalProbeTimeout = milliseconds(500);
constexpr size_t kJoinLogLines = 20;

class MembershipChange {
public:
    MembershipChange(const Context& context, LockedCluster& locked, const pb::MemberList& list, MemberEdit edit,
                     const ChangeOptions& options)
        : context_(context),
          cluster_(locked.cluster),
          lock_(locked.lock),
          base_(list),
          list_(list),
          edit_(std::move(edit)),
          options_(options) {
        // cluster.toml may contain new addresses that are not in use yet, so add the current addresses.
        for (const pb::MemberInfo& member : list.members())
            if (std::ranges::find(cluster_.endpoints, member.client()) == cluster_.endpoints.end())
                cluster_.endpoints.push_back(member.client());
    }

    Result<Report> run() {
        TRY_VOID(complete_edit());

        if (options_.show_plan) {
            TRY(plan, request_plan(context_, cluster_, list_, edit_));
            if (options_.confirm.dry_run) return report_dry_run(plan);
            print_step(context_, format_plan(plan));
            if (auto refusal = plan_refusal(plan, true)) return *refusal;
            if (options_.is_own_file) TRY_VOID(mark_cluster_file_current(cluster_, list_));
            plan_ = std::move(plan);
        } else if (auto refusal = early_refusal()) {
            return *refusal;
        }

        find_impairments();
        std::vector<std::string> losses = edit_.implied_losses;
        if (std::string loss = describe_loss(); !loss.empty()) losses.push_back(std::move(loss));
        if (auto end = confirm(context_, cluster_, options_.confirm, fmt::to_string(fmt::join(losses, ", "))))
            return *end;

        if (!options_.other_file.empty()) adopt_other_file();
        const std::string text_before = read_generated_file();
        const GatewayKeys former_keys = find_leaving_gateway_keys(cluster_, list_, edit_);  // before files are replaced
        const Result<bool> is_changed = execute();
        const std::string file_edit = describe_file_edit(cluster_.file, text_before, read_generated_file());
        if (!file_edit.empty()) print_note(context_, file_edit);

        if (!is_changed) return abandon(is_changed.error());
        if (!*is_changed) return Report();
        const Result<void> revoked = revoke_gateway_keys(context_, cluster_, edit_, former_keys);
        return finish().fail_unless(revoked);
    }

private:
    enum class Stage : uint8_t {
        preparing,
        accepted,  // the leader has accepted the final step
        settled,   // that step is complete, so only address changes can remain
    };

    static Report report_dry_run(const MemberPlan& plan) {
        Report report(plan_to_json(plan));
        report.text(format_plan(plan));
        if (auto refusal = plan_refusal(plan, true)) report.fail(*refusal);
        return report;
    }

    /// Requests a plan before anything is created or confirmed. Returns an error if the caller lacks the
    /// permission, or if the leader would refuse a removal because of impaired members.
    std::optional<Error> early_refusal() const {
        const auto plan = request_plan(context_, cluster_, list_, edit_);
        if (!plan) return plan.error().code == Errc::denied ? std::optional(plan.error()) : std::nullopt;
        return edit_.upserts.empty() && plan->steps.missing_size() != 0 ? plan_refusal(*plan, false) : std::nullopt;
    }

    /// Fills impaired_ if the edit can reduce the number of voters.
    void find_impairments() {
        if (edit_.removals.empty() && std::ranges::none_of(edit_.upserts, &conf::MemberSpec::learner)) return;

        const ClusterView view = make_cluster_access(context_, cluster_).observe();
        if (view.leader == nullptr) return;
        for (const MemberView& member : view.members)
            if (std::string cause = describe_impairment(view, member); !cause.empty())
                impaired_[NodeId{member.id}] = std::move(cause);
    }

    bool is_joining(const conf::MemberSpec& member) const { return find_by_id(list_, member.id) == nullptr; }
    /// Returns true if `member` replaces a current member with the same name.
    bool is_replacement(const conf::MemberSpec& member) const {
        return std::ranges::any_of(list_.members(), [&](const pb::MemberInfo& other) {
            return other.name() == member.name && edit_.removals.contains(NodeId{other.id()});
        });
    }

    /// Adds to the removals every current member whose name is taken over by a new member.
    void remove_replaced_members() {
        for (const conf::MemberSpec& member : edit_.upserts)
            for (const pb::MemberInfo& other : list_.members()) {
                const NodeId id{other.id()};
                if (other.name() == member.name && id != member.id) edit_.removals.insert(id);
            }
        for (const conf::MemberSpec& member : edit_.upserts) edit_.removals.erase(member.id);
    }

    /// Refuses to start or move a member from a directory that `raftctl run` manages.
    Result<void> check_environment() const {
        if (!is_generated(cluster_.file)) return {};
        for (const conf::MemberSpec& member : edit_.upserts) {
            const pb::MemberInfo* current = find_by_id(list_, member.id);
            if (current == nullptr || current->peer() != member.peer || current->client() != member.client)
                return environment_decides_error("add, replace or move " + member.name);
        }
        return {};
    }

    /// Says so if a replacement has other addresses than its predecessor, on which clients and firewalls may depend.
    void note_if_moved(const conf::MemberSpec& member) const {
        const pb::MemberInfo* old = find_by_name(list_, member.name);
        if (old == nullptr || old->peer() == member.peer) return;
        print_note(context_, fmt::format("the new {} listens on {} and {}, because {} or {} is not available",
                                         member.name, member.peer, member.client, old->peer(), old->client()));
        print_hint(context_,
                   "to move it back afterward: " + shell_join({"raftctl", "member", "set", member.name, "--peer",
                                                               old->peer(), "--client", old->client()}));
    }

    /// Fills in the defaults of the edit's members, and checks that the resulting membership is allowed.
    Result<void> complete_edit() {
        TRY_VOID(check_environment());
        const std::vector<conf::MemberSpec> requested = edit_.upserts;
        TRY(is_resumed, fill_member_defaults(cluster_, list_, edit_));
        is_resumed_ = is_resumed;
        for (size_t i = 0; i < requested.size(); ++i)
            if (requested[i].peer.empty()) note_if_moved(edit_.upserts[i]);

        std::set<std::string> names;
        for (const pb::MemberInfo& member : list_.members())
            if (!edit_.removals.contains(NodeId{member.id()})) names.insert(member.name());
        for (const conf::MemberSpec& member : edit_.upserts) names.insert(member.name);
        remove_replaced_members();

        // Only an edit that adds members can exceed the limit. A replacement does not count, because it reuses a name.
        const uint32_t max = list_.max_members();
        if (max != 0 && names.size() > max && names.size() > static_cast<size_t>(list_.members_size()))
            return error(
                Errc::conflict,
                fmt::format("cannot grow to {}: the cluster was created with --max-members {}; nothing was changed",
                            format_count(names.size(), "member"), max),
                "remove a member first: raftctl member remove NAME");

        // In a resumed change, the new member may already be listening on its addresses.
        if (!is_resumed_) TRY_VOID(check_new_addresses(cluster_, list_, edit_.upserts));
        std::set<std::string> in_use;
        for (const pb::MemberInfo& member : list_.members()) in_use.insert({member.peer(), member.client()});
        std::vector<conf::MemberSpec> target;
        std::ranges::transform(members_after_edit(list_, edit_), std::back_inserter(target), to_member_spec);
        TRY_VOID(check_member_addresses(target, in_use));
        return check_editable(cluster_, list_, edit_);
    }

    /// Returns the text for the confirmation prompt, or an empty string if none is needed. Replacing a member
    /// makes its remaining data unusable. A resumed replacement was already confirmed by the earlier run.
    std::string describe_loss() const {
        for (const conf::MemberSpec& member : edit_.upserts) {
            if (!is_replacement(member) || is_resumed_) continue;
            const conf::MemberSpec* listed = find_listed_member(cluster_, member.name);
            const std::optional<LocalMember> local = find_local_member(cluster_, member.name);
            std::error_code ec;
            const bool has_data = local && fs::exists(fs::path(local->data_dir) / layout::kIdentityFile, ec);
            // A local member whose data is already lost has nothing more to lose.
            if (listed != nullptr && !listed->data.empty() && !has_data) continue;
            return fmt::format("permanently remove {}; its data directory cannot be used again", member.name);
        }

        // A file without `config_index` may be outdated, so each removal, demotion and move in it needs a confirmation.
        const std::string tolerance_loss = describe_tolerance_loss(list_, edit_, impaired_);
        const std::string disruptions = edit_.has_base ? "" : describe_disruptions(list_, edit_);
        if (disruptions.empty()) return tolerance_loss;
        return tolerance_loss.empty() ? disruptions : disruptions + ", and " + tolerance_loss;
    }

    Result<NodeId> identify(const conf::MemberSpec& member, Duration timeout) const {
        TRY(id, probe_identity(member, cluster_, std::min(context_.timeout, timeout)));

        const pb::MemberInfo* existing = find_by_id(list_, id);
        if (existing == nullptr && raw(id) < list_.next_id())
            return error(Errc::conflict,
                         fmt::format("{} is the former {} (id {}), which was removed; nothing was changed",
                                     member.client, member.name, id),
                         "stop that member and move its directory away, then run the same command again");
        if (existing == nullptr || existing->name() == member.name) return id;
        return error(Errc::conflict,
                     fmt::format("the data directory for {} was created with member ID {}, which now belongs "
                                 "to {}; nothing was changed",
                                 member.name, id, existing->name()),
                     "stop that member and remove its directory, then run the same command again");
    }

    /// Fails if the daemon with ID `id`, which runs at the address of the new `member`, is the one to be replaced, or
    /// if the command was only meant to create a directory.
    Result<void> check_running_member(const conf::MemberSpec& member, NodeId id) const {
        const pb::MemberInfo* old = find_by_name(list_, member.name);
        const bool is_old = old != nullptr && old->id() == raw(id);
        if (!options_.prepare_dir.empty())
            return error(
                Errc::conflict,
                fmt::format("{} is already running at {}, so no directory was created", member.name, member.client),
                is_old ? "to replace that member, stop it and then run the same command again"
                       : "to let that member join, run the same command without --prepare-dir");

        if (!is_old) return {};
        return error(Errc::conflict,
                     fmt::format("the current {} (id {}) is running at {}, so nothing was replaced", member.name, id,
                                 member.client),
                     "unless an earlier run has completed the replacement, stop that member and then run the same "
                     "command with --prepare-dir DIR");
    }

    /// Fails if two new members have the same ID. Preparing a directory does not reserve its ID.
    Result<void> check_distinct_ids() const {
        std::map<NodeId, std::string> names;
        for (const conf::MemberSpec& member : edit_.upserts)
            if (const auto [first, is_new] = names.emplace(member.id, member.name); !is_new)
                return error(Errc::conflict,
                             fmt::format("{} and {} both have member ID {}; nothing was changed", first->second,
                                         member.name, member.id),
                             "add them one at a time with raftctl member add; the second one needs a new directory");
        return {};
    }

    /// Identifies the new remote members, and creates and starts the new local members. Returns false if the
    /// command should stop because it has created a directory for --prepare-dir.
    Result<bool> provision() {
        // No local member is created until every new remote member is running.
        std::optional<Result<bool>> remote_result;
        for (conf::MemberSpec& member : edit_.upserts) {
            if (!is_joining(member) || !member.data.empty()) continue;
            auto id = identify(member, kRemoteProbeTimeout);
            if (!id && id.error().code == Errc::unreachable) {
                remote_result = prepare_remote_member(member, id.error());
                continue;
            }
            TRY(known_id, std::move(id));
            TRY_VOID(check_running_member(member, known_id));
            member.id = known_id;
        }
        if (remote_result) return *remote_result;

        TRY_VOID(check_distinct_ids());
        for (conf::MemberSpec& member : edit_.upserts) {
            if (member.data.empty() || !(is_joining(member) || is_replacement(member))) continue;
            TRY(local, create_local_member(context_, cluster_, list_, member));
            // The file comes first, so that a failure to write it leaves no daemon running.
            TRY_VOID(write_new_members(cluster_, list_, {{member}, {}}));
            TRY_VOID(start_local_member(context_, cluster_, list_, member, std::move(local)));
            TRY_VOID(wait_until_up(member));
        }

        remove_replaced_members();
        return true;
    }

    /// Waits until a newly started local member responds. Fails early if its daemon exits.
    Result<void> wait_until_up(const conf::MemberSpec& member) const {
        for (Deadline deadline(context_.timeout);;) {
            auto id = identify(member, kLocalProbeTimeout);
            if (id) return {};
            if (id.error().code != Errc::unreachable || deadline.has_expired()) return id.error();
            for (const LocalMember& local : scan_member_dirs(cluster_))
                if (local.spec.id == member.id && !is_member_running(local)) return explain_exit(local, id.error());
        }
    }

    /// Returns an error that explains why a newly started daemon exited, or `failure` if its log gives no
    /// reason.
    static Error explain_exit(const LocalMember& member, const Error& failure) {
        const ExitReason exit_reason = find_exit_reason(read_log_tail(daemon_of(member), kJoinLogLines));
        if (exit_reason.message.empty()) return failure;
        return error(Errc::failed,
                     fmt::format("{} exited immediately: {}; the membership was not changed", member.spec.name,
                                 exit_reason.message),
                     exit_reason.hint.empty() ? "see " + log_location(daemon_of(member)) : exit_reason.hint);
    }

    /// Creates the directory of a new member that is to run on another machine, and tells the user to move it there.
    /// Returns false if --prepare-dir asked for this, and otherwise `failure` with a hint.
    Result<bool> prepare_remote_member(const conf::MemberSpec& member, const Error& failure) const {
        const bool is_requested = !options_.prepare_dir.empty();
        if (!is_requested && !options_.show_plan)
            return wrap_error(failure, failure.code, failure.message,
                              "add --prepare-dir DIR to create the member's directory, move the directory to "
                              "its machine, start the member, and then run the command again");

        const fs::path dir =
            is_requested ? fs::path(options_.prepare_dir) : fs::path(cluster_.dir) / ("for-" + member.name);
        const std::string host = conf::parse_host_port(member.peer)->host;
        std::error_code ec;
        const bool exists = fs::exists(dir / member.name / "data", ec);
        // An existing directory is updated too, because the addresses may have changed.
        TRY_VOID(create_remote_member_dir(context_, cluster_, list_, member, dir));

        if (!exists) {
            print_note(context_, fmt::format("created {} and {}: move all of {} to {}", (dir / member.name).string(),
                                             (dir / layout::kClusterFile).string(), dir.string(), host));
            if (cluster_.spec && !is_requested && conf::is_loopback(member.peer))
                print_note(
                    context_,
                    fmt::format("or, to run {0} on this machine, add data = \"{0}\" to its [[member]] section in {1}",
                                member.name, cluster_.file));
        }

        const std::string next =
            "on that machine: raftctl start --wait ready; then rerun the same command on this machine";
        if (!is_requested)
            return wrap_error(failure, failure.code, failure.message,
                              fmt::format("move {} to {}; {}", dir.string(), host, next));
        print_hint(context_, next + ", without --prepare-dir");
        return false;
    }

    /// Performs the change. Returns false if the command only created a directory for --prepare-dir.
    Result<bool> execute() {
        TRY(is_provisioned, provision());
        if (!is_provisioned) return false;
        lock_.reset();  // the rest can be slow and must not block commands that start or stop members

        // Move the members that can move now. The others get a last attempt at the end, when there may be more voters.
        defer_readdressing();
        TRY_VOID(readdress_members(false));

        // New members catch up as learners first, so that they never hold up a commit.
        if (std::ranges::any_of(edit_.upserts, [&](const conf::MemberSpec& member) { return is_joining(member); })) {
            auto join_step = [&](const pb::MemberList& current) -> Result<TargetMembers> {
                TRY(rebased, rebase_edit(base_, current, edit_));
                return members_after_joins(current, rebased);
            };
            TRY(grown, change_members(context_, cluster_, join_step));
            record_members(grown);
        }

        for (const conf::MemberSpec& member : edit_.upserts)
            if (const pb::MemberInfo* current = find_by_id(list_, member.id);
                current != nullptr && !current->voter() && !member.learner)
                TRY_VOID(wait_caught_up(context_, cluster_, raw(member.id), member.name));

        // Once the change is in the log, the cluster completes it even if this process exits. Therefore
        // update cluster.toml as soon as the leader accepts the change.
        ClusterAccess access = make_cluster_access(context_, cluster_);
        access.query = [&, query = access.query](const pb::Request& request) {
            auto response = query(request);
            if (!response || response->has_error() || !request.has_change_members()) return response;

            pb::MemberList accepted_list = list_;
            *accepted_list.mutable_members() = request.change_members().target();
            (void)update_files(accepted_list);
            mark_replaced_dirs();
            stage_ = Stage::accepted;
            return response;
        };

        auto final_step = [&](const pb::MemberList& current) -> Result<TargetMembers> {
            TRY(rebased, rebase_edit(base_, current, edit_));
            return members_after_edit(current, rebased);
        };
        TRY(settled, change_members(context_, access, final_step));
        stage_ = Stage::settled;
        record_members(settled);
        mark_replaced_dirs();  // an earlier run may have been interrupted

        TRY_VOID(readdress_members(true));
        TRY_VOID(check_listeners_stored());
        return true;
    }

    void mark_replaced_dirs() const {
        for (const conf::MemberSpec& member : edit_.upserts) mark_former_dirs(cluster_, member);
    }

    /// Returns the text of cluster.toml if that file has its source elsewhere, and otherwise an empty string.
    std::string read_generated_file() const {
        if (!cluster_.spec || conf::has_config_index(*cluster_.spec)) return {};
        const auto text = conf::read_text_file(cluster_.file);
        return text ? *text : std::string();
    }

    /// Fails if a change of a gateway's addresses was lost, because those are stored only in cluster.toml.
    Result<void> check_listeners_stored() const {
        if (file_update_) return {};

        for (const conf::MemberSpec& member : edit_.upserts) {
            const conf::MemberSpec* listed = find_listed_member(cluster_, member.name);
            if (listed == nullptr || find_by_id(base_, member.id) == nullptr) continue;
            const auto is_changed = [&](const conf::ListenerKey& key) {
                return !(member.*key.address).empty() && member.*key.address != key.value_or_off(*listed);
            };
            if (std::ranges::none_of(conf::kListenerKeys, is_changed)) continue;

            const Error& cause = file_update_.error();
            return wrap_error(cause, cause.code,
                              fmt::format("the gateway of {} was not changed: {}", member.name, cause.message),
                              "make cluster.toml writable, then run the same command again");
        }
        return {};
    }

    /// Starts to record the change in options_.other_file. The next edit of that file would otherwise seem to undo
    /// somebody else's change.
    void adopt_other_file() {
        LocatedCluster other = cluster_;
        other.file = options_.other_file;
        if (const auto marked = mark_cluster_file_current(other, list_); !marked)
            return print_warning(context_,
                                 fmt::format("{} will be out of date: {}", other.file, marked.error().message));
        other_file_ = std::move(other);
    }

    /// Records the change from list_ to `after` in the files. Returns the outcome for the cluster's own cluster.toml.
    Result<void> update_files(const pb::MemberList& after) const {
        if (other_file_)
            if (const auto updated = update_cluster_file(*other_file_, list_, after, edit_.upserts); !updated)
                print_warning(context_,
                              fmt::format("{} is out of date: {}", other_file_->file, updated.error().message));
        return update_cluster_file(cluster_, list_, after, edit_.upserts);
    }

    /// Writes the `current` membership to cluster.toml. A failure only prints a warning.
    void record_members(const pb::MemberList& current) {
        pb::MemberList for_file = current;  // records the intended roles, even before promotion
        for (pb::MemberInfo& info : *for_file.mutable_members())
            for (const conf::MemberSpec& member : edit_.upserts)
                if (info.id() == raw(member.id)) info.set_voter(!member.learner);

        file_update_ = update_files(for_file);
        if (!file_update_) {
            print_warning(context_, "the membership changed, but " + file_update_.error().message);
            print_hint(context_, "to update cluster.toml to match the cluster, run raftctl member apply --rebase");
        }
        list_ = current;
    }

    /// Moves address changes out of the edit into readdressed_, because they are applied one member at a
    /// time.
    void defer_readdressing() {
        for (conf::MemberSpec& member : edit_.upserts) {
            const pb::MemberInfo* current = find_by_id(list_, member.id);
            if (current == nullptr || (current->peer() == member.peer && current->client() == member.client)) continue;
            readdressed_.push_back(member);
            member.peer = current->peer();
            member.client = current->client();
        }
    }

    /// Applies the pending address changes. If a member cannot move yet, the change stays pending, or fails
    /// if `is_last_attempt` is true.
    Result<void> readdress_members(bool is_last_attempt) {
        for (auto member = readdressed_.begin(); member != readdressed_.end();) {
            const bool is_local = find_local_member(cluster_, member->name).has_value();
            // The member must listen at its new addresses before the membership names them, so that no client is
            // redirected to an address that is not in use.
            if (!is_at_new_address(cluster_, *member)) {
                TRY(moved, is_local ? restart_at_new_address(context_, cluster_, list_, *member, is_last_attempt)
                                    : Result<bool>(false));
                if (!moved && is_last_attempt) return not_readdressed_error(*member);
                if (!moved) {
                    ++member;
                    continue;
                }
            }

            cluster_.endpoints.push_back(member->client);
            TRY(changed,
                change_members(context_, cluster_, [&](const pb::MemberList& current) -> Result<TargetMembers> {
                    TargetMembers target = copy_members(current);
                    for (pb::MemberInfo& info : target)
                        if (info.id() == raw(member->id)) {
                            info.set_peer(member->peer);
                            info.set_client(member->client);
                        }
                    return target;
                }));

            for (conf::MemberSpec& staged : edit_.upserts)
                if (staged.id == member->id) {
                    staged.peer = member->peer;
                    staged.client = member->client;
                }
            record_members(changed);
            member = readdressed_.erase(member);
        }
        return {};
    }

    Error not_readdressed_error(const conf::MemberSpec& member) const {
        const bool has_base = edit_.has_base && (!cluster_.spec || conf::has_config_index(*cluster_.spec));
        const std::string remote_steps =
            has_base ? "raftctl member apply --rebase cluster.toml; set its address in that file; raftctl restart " +
                           member.name
                     : "write a cluster.toml with that address; raftctl member apply";
        return error(
            Errc::unavailable,
            fmt::format("{} is not listening at {} and {} yet, so it keeps its old address", member.name, member.peer,
                        member.client),
            fmt::format("on its machine: {}; then rerun the same command on this machine. If its data is lost, "
                        "run raftctl member replace {} --peer {} --client {} --prepare-dir DIR",
                        remote_steps, member.name, shell_quote(member.peer), shell_quote(member.client)));
    }

    /// Says what remains of a change that has ended with `failure`, and returns `failure`. Stops the daemon of an
    /// unfinished replacement, because cluster.toml does not list that daemon and `raftctl stop` would not find it.
    Error abandon(const Error& failure) const {
        if (stage_ == Stage::settled) return failure;  // an address change never continues in the background
        if (stage_ == Stage::accepted) {               // the old member is needed until the change completes
            print_note(context_,
                       "the change has been accepted and will complete in the background; to check its "
                       "progress, run raftctl member list");
            return failure;
        }

        for (const conf::MemberSpec& member : edit_.upserts) {
            if (member.data.empty() || !is_replacement(member)) continue;
            stop_unlisted_daemons(context_, cluster_, member.name);
            print_note(context_, member.name + " was not replaced; run the same command again to resume");
        }
        return failure;
    }

    /// Warns if the change used up the cluster's fault tolerance. A demotion is reversible and needs no
    /// confirmation, so this warning may be the user's only notice.
    void warn_of_few_voters() const {
        const std::string warning = tolerance_warning(base_, copy_members(list_), impaired_);
        if (!warning.empty()) print_warning(context_, "with " + warning);
    }

    /// Returns true if the change has restarted `member` and its gateway on this machine, to give it a new address.
    bool was_restarted(const conf::MemberSpec& member) const {
        const pb::MemberInfo* old = find_by_id(base_, member.id);
        const bool has_moved = old != nullptr && (old->peer() != member.peer || old->client() != member.client);
        return has_moved && find_local_member(cluster_, member.name).has_value();
    }

    /// Makes the local processes match the new membership.
    Report finish() const {
        warn_of_few_voters();
        print_note(context_, format_member_summary(list_));
        Report report(plan_ ? plan_to_json(*plan_) : members_to_json(list_));

        if (const auto stopped = stop_former_members(context_, cluster_, list_); !stopped)
            return report.fail(stopped.error(), Formats::all);

        // `member apply` reconciles all gateways in the file. Other commands affect only the members they
        // edit.
        std::vector<std::string> names;
        for (const conf::MemberSpec& member : edit_.upserts)
            if (!member.http.empty() || !member.kafka.empty() || was_restarted(member)) names.push_back(member.name);
        if (options_.show_plan) names.clear();
        if (!options_.show_plan && names.empty()) return report;
        return report.fail_unless(reconcile_gateways(context_, cluster_, names));
    }

    const Context& context_;
    LocatedCluster& cluster_;
    std::optional<ClusterDirLock>& lock_;
    const pb::MemberList base_;  // the membership on which the edit is based
    pb::MemberList list_;        // the latest known membership
    MemberEdit edit_;
    std::optional<MemberPlan> plan_;             // set if options_.show_plan
    std::optional<LocatedCluster> other_file_;   // cluster_ with options_.other_file, once that is being updated
    std::vector<conf::MemberSpec> readdressed_;  // existing members with their pending new addresses
    Impairments impaired_;                       // as observed before the change
    const ChangeOptions& options_;
    bool is_resumed_ = false;  // an earlier run began this change
    Stage stage_ = Stage::preparing;
    Result<void> file_update_;  // the outcome of the latest record_members()
};

}  // namespace

Result<LockedCluster> begin_change(const Context& context) {
    TRY(cluster, find_cluster(context, load_strictly));
    if (!cluster.spec) return LockedCluster{std::move(cluster), std::nullopt};
    TRY(lock, ClusterDirLock::acquire(cluster.dir, context.timeout));
    TRY(reloaded, find_cluster(context, load_strictly));  // the file may have changed during the wait for the lock
    TRY_VOID(check_member_dirs(reloaded, {}));
    if (reloaded.spec) clear_remote_dirs(*reloaded.spec, reloaded.file);
    return LockedCluster{std::move(reloaded), std::move(lock)};
}

Result<Report> run_change(const Context& context, LockedCluster& locked, const pb::MemberList& list, MemberEdit edit,
                          const ChangeOptions& options) {
    return MembershipChange(context, locked, list, std::move(edit), options).run();
}

Result<Report> run_change(const Context& context, const EditFactory& make_edit, const ChangeOptions& options) {
    TRY(locked, begin_change(context));
    if (options.creates_dir) TRY_VOID(check_can_sign(locked.cluster));
    TRY(list, wait_for_stable_members(context, locked.cluster));
    TRY(edit, make_edit(locked.cluster, list));
    return run_change(context, locked, list, std::move(edit), options);
}

}  // namespace raftd::cli
