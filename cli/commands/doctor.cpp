// `raftctl doctor` checks this machine for problems with programs, settings, ports, disks and resource
// limits. It makes no lasting changes. To measure sync latency, it writes to an unnamed temporary file in
// each data directory for at most 2 s.
#include <sys/resource.h>
#include <sys/statvfs.h>
#include <sys/timex.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/token_table.h"
#include "cli/files/disk_probe.h"
#include "cli/framework/flags.h"
#include "cli/local/address_check.h"
#include "cli/local/local_member.h"
#include "cli/local/ports.h"
#include "cli/local/preflight.h"
#include "cli/local/supervision.h"
#include "cli/run/environment.h"
#include "cli/tls/tls_files.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/limits.h"
#include "view/notes.h"

namespace raftd::cli {
namespace {

enum class Verdict : uint8_t { good, note, warning, bad };
constexpr const char* kVerdictNames[] = {"good", "note", "warning", "bad"};
constexpr Highlight kVerdictTones[] = {Highlight::none, Highlight::none, Highlight::warning, Highlight::error};

struct DoctorFinding {
    Verdict verdict;
    std::string subject, what;
    std::optional<Json> measured{};
};
using DoctorFindings = std::vector<DoctorFinding>;

constexpr size_t kSyncsMax = 1000;
constexpr Duration kSyncTimeMax = seconds(2), kSyncHangTimeout = seconds(10);
constexpr Duration kDoctorLookupTimeout = seconds(2), kDoctorQueryTimeout = seconds(2);
constexpr Duration kPlausibleSyncMin = microseconds(5);  // even a battery-backed cache is slower

std::string read_proc_file(const std::string& path) {
    std::ifstream file(path);
    return {std::istreambuf_iterator<char>(file), {}};
}

/// Returns the canonical path of the data directory, or of the member directory if the former does not exist.
std::string data_location(const LocalMember& member) {
    std::error_code ec;
    const bool exists = std::filesystem::is_directory(member.data_dir, ec);
    return std::filesystem::canonical(exists ? member.data_dir : member.dir, ec).string();
}

/// Returns the election timeout with which the member runs, or the `configured` one if it does not respond. Warns if
/// they differ.
Duration examine_election_timeout(const LocalMember& member, Duration configured, DoctorFindings& findings) {
    if (!is_member_running(member)) return configured;
    const MemberResponse reply = query_status(member.admin_endpoint(), kDoctorQueryTimeout);
    if (!reply.has_status()) return configured;
    const auto running_ms = static_cast<int64_t>(reply.response->status().election_timeout_ms());
    if (running_ms == configured.ns / milliseconds(1).ns) return configured;

    const Duration running = milliseconds(running_ms);
    findings.push_back({Verdict::warning, member.spec.name,
                        fmt::format("raftd.toml sets election_timeout to {}, but the member uses {} until it restarts",
                                    format_duration(configured), format_duration(running))});
    return running;
}

/// Adds a finding with the measured sync latencies. It is a warning if they are too slow for `election_timeout`, or too
/// fast to be real.
void report_sync_times(const LocalMember& member, Duration election_timeout, const SyncTimes& times,
                       DoctorFindings& findings) {
    const Duration p50 = times.quantile(500), p99 = times.quantile(990), p999 = times.quantile(999),
                   worst = times.sorted.back();
    const Duration minimum = recommend_election_timeout(p999);
    const bool is_timeout_tight = election_timeout < minimum, is_too_fast = p50 < kPlausibleSyncMin;

    DoctorFinding finding{.verdict = is_timeout_tight || is_too_fast ? Verdict::warning : Verdict::good,
                          .subject = member.spec.name,
                          .what = {}};
    finding.what = fmt::format(
        "sync latency p50 {}, p99 {}, max {} over {} syncs; election_timeout is {} (this disk needs at least {})",
        format_duration(p50), format_duration(p99), format_duration(worst), times.sorted.size(),
        format_duration(election_timeout), format_duration(minimum));
    if (is_timeout_tight) finding.what += ": raise raft.election_timeout on all members";
    if (is_too_fast)
        finding.what +=
            "; this is implausibly fast, so syncs are being ignored or only reach a cache (check for "
            "libeatmydata or a "
            "virtual disk in unsafe mode)";

    auto us = [](Duration time) { return static_cast<uint64_t>(time.ns / 1000); };
    finding.measured = Json::object()
                           .add("syncs", uint64_t{times.sorted.size()})
                           .add("sync_p50_us", us(p50))
                           .add("sync_p99_us", us(p99))
                           .add("sync_p999_us", us(p999))
                           .add("sync_max_us", us(worst))
                           .add("election_timeout_ms", us(election_timeout) / 1000)
                           .add("election_timeout_min_ms", us(minimum) / 1000);
    findings.push_back(std::move(finding));
}

void examine_sync(const LocalMember& member, Duration election_timeout, DoctorFindings& findings) {
    const std::string dir = data_location(member);
    const SyncTimes times = measure_syncs(dir, kSyncsMax, kSyncTimeMax, kSyncHangTimeout);
    if (times.is_hung)
        findings.push_back(
            {Verdict::bad, member.spec.name,
             fmt::format("the disk is not responding: a sync in {} timed out after {} ({} earlier syncs completed)",
                         dir, format_duration(kSyncHangTimeout), times.sorted.size())});
    else if (times.sorted.empty() || !times.failure.empty())
        findings.push_back({Verdict::bad, member.spec.name,
                            fmt::format("cannot write and sync a file in {}: {}", dir,
                                        times.failure.empty() ? "no response" : times.failure)});
    else
        report_sync_times(member, election_timeout, times, findings);
}

/// Adds findings about the free space, the free inodes and the type of the file system that has the member's data.
void examine_disk(const LocalMember& member, const conf::NodeSettings& settings, DoctorFindings& findings) {
    const std::string dir = data_location(member);
    struct statvfs fs_stat {};

    if (::statvfs(dir.c_str(), &fs_stat) == 0) {
        const uint64_t free_bytes = uint64_t{fs_stat.f_bavail} * fs_stat.f_frsize;
        const std::string minimum = fmt::format("log.disk_free_min ({})", format_bytes(settings.log.disk_free_min));
        Verdict verdict = Verdict::good;
        std::string message = format_bytes(free_bytes) + " of disk space free";
        if (free_bytes < settings.log.disk_free_min) {
            verdict = Verdict::bad;
            message += ", less than " + minimum + ": appends are refused";
        } else if (free_bytes < 2 * settings.log.disk_free_min) {
            verdict = Verdict::warning;
            message += ", less than twice " + minimum;
        }
        findings.push_back(
            {verdict, member.spec.name, message,
             Json::object().add("free_bytes", free_bytes).add("disk_free_min", settings.log.disk_free_min)});

        // A file system without a fixed number of inodes reports a total of 0.
        if (fs_stat.f_files != 0 && fs_stat.f_favail < 100)
            findings.push_back(
                {Verdict::bad, member.spec.name, fmt::format("{} has only {} free inodes", dir, fs_stat.f_favail)});
    }

    const std::optional<Mount> mount = find_mount(read_proc_file("/proc/self/mountinfo"), dir);
    if (!mount) return;
    const std::optional<std::string> risk = durability_risk(*mount);
    findings.push_back({risk ? Verdict::warning : Verdict::good, member.spec.name,
                        dir + " is on " + mount->type + (risk ? ", which " + *risk : ""),
                        Json::object().add("type", mount->type).add("mount", mount->point)});
    if (is_copied_on_write(*mount, dir))
        findings.push_back(
            {Verdict::warning, member.spec.name,
             "overwriting the log needs free space (copy-on-write): if other programs fill the disks of a "
             "majority, reads stop too; give the data its own file system"});
}

/// Checks the open file limit of the running member or, if it is stopped, the limit that it would inherit
/// from this process.
void examine_fd_limit(const LocalMember& member, const conf::NodeSettings& settings, DoctorFindings& findings) {
    rlimit limit{};
    if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
    uint64_t allowed = limit.rlim_max;
    if (const auto pid = visible_pid(find_process(daemon_of(member))))
        allowed = process_open_file_limit(*pid).value_or(allowed);

    // Besides its connections, a member needs descriptors for its files.
    const uint64_t needed = settings.limits.connections_max + 256u;
    const std::string text = fmt::format("the open file limit is {}; limits.connections_max requires {}",
                                         allowed == RLIM_INFINITY ? "unlimited" : std::to_string(allowed), needed);
    findings.push_back({allowed < needed ? Verdict::warning : Verdict::good, member.spec.name, text});
}

void examine_ports(const LocalMember& member, const conf::NodeSettings& settings, DoctorFindings& findings) {
    const ProcessState state = find_process(daemon_of(member));
    const std::optional<pid_t> pid = visible_pid(state);
    if (pid && is_paused(*pid))
        return findings.push_back(
            {Verdict::bad, member.spec.name,
             fmt::format("the process was paused by a signal; resume it with kill -CONT {}", *pid)});
    // A running member occupies its own ports, so only those of a stopped member are probed.
    if (has_process(state))
        return findings.push_back(
            {Verdict::good, member.spec.name, pid ? fmt::format("running (pid {})", *pid) : "running"});

    for (const std::string& address : {settings.listen_peer.empty() ? member.spec.peer : settings.listen_peer,
                                       settings.listen_client.empty() ? member.spec.client : settings.listen_client}) {
        if (!lookup_error(address, kDoctorLookupTimeout).empty()) continue;  // reported separately
        const int err = probe_listen_errno(address);
        // examine_addresses() reports an address that this machine does not have.
        if (err == EADDRNOTAVAIL) continue;
        const bool is_free = err == 0;
        findings.push_back({is_free ? Verdict::good : Verdict::bad, member.spec.name,
                            is_free ? address + " is free" : describe_listen_error(address, err)});
    }
}

/// Adds at most one finding about the member's gateway: that it is up, or why it is not.
void examine_gateway(const LocatedCluster& cluster, const LocalMember& member, DoctorFindings& findings) {
    if (!conf::has_gateway(member.spec)) return;

    const std::string &name = member.spec.name, &address = member.spec.http;
    if (const auto checked = check_gateway_settings(member.dir, member.spec); !checked)
        return findings.push_back({Verdict::bad, name, checked.error().message + "; " + checked.error().hint});

    // examine_cluster() reports a gateway that responds but cannot register.
    if (is_gateway_serving(cluster, member))
        return findings.push_back({Verdict::good, name, fmt::format("the gateway at {} is up", address)});

    // The gateway is not serving. Report the first cause that applies.
    if (const auto checked = check_gateway_addresses(cluster, member.spec); !checked)
        return findings.push_back({Verdict::bad, name, checked.error().message + "; " + checked.error().hint});
    if (const auto program = find_program("raftgate"); !program)
        return findings.push_back({Verdict::bad, name, program.error().message});
    if (!cluster.tls_dir.empty() && !load_gateway_holder(member.dir + "/tls") &&
        locate_ca(cluster.dir, *cluster.spec) != CaLocation::external)
        return findings.push_back(
            {Verdict::bad, name, "the gateway has no certificate; run raftctl tls gateway " + name});

    // Without such a cause, a stopped gateway is a problem only if its member is running.
    if (is_member_running(member))
        findings.push_back(
            {Verdict::bad, name,
             fmt::format("the gateway at {} is down; {}", address,
                         is_supervised(member.dir) ? "read the output of raftctl run" : "run raftctl start " + name)});
}

void examine_addresses(const LocatedCluster& cluster, const std::vector<LocalMember>& members,
                       DoctorFindings& findings) {
    for (const AddressProblem& problem : find_address_problems(cluster, members))
        findings.push_back({problem.is_harmless ? Verdict::warning : Verdict::bad, problem.member,
                            problem.message + "; " + problem.hint});

    // The local members also have to resolve the addresses of the remote ones.
    for (const conf::MemberSpec& other : cluster.spec->members) {
        if (std::ranges::any_of(members, [&](const LocalMember& local) { return local.spec.name == other.name; }))
            continue;
        if (const std::string reason = lookup_error(other.peer, kDoctorLookupTimeout); !reason.empty())
            findings.push_back(
                {Verdict::warning, other.name, fmt::format("cannot resolve {}: {}", other.peer, reason)});
    }
}

/// Reports whether the kernel considers the wall clock synchronized, and its maximum error.
void examine_clock(DoctorFindings& findings) {
    struct timex clock_state {};
    if (::adjtimex(&clock_state) < 0)
        return findings.push_back({Verdict::warning, "clock", "cannot determine whether the clock is synchronized"});

    bool is_synced = (clock_state.status & STA_UNSYNC) == 0;
    findings.push_back(
        {is_synced ? Verdict::good : Verdict::warning, "clock",
         is_synced ? "synchronized, with a maximum error of " + format_duration(microseconds(clock_state.maxerror))
                   : "not synchronized; record timestamps and age limits depend on the clock "
                     "(run timedatectl set-ntp true)"});
}

void examine_member(const LocatedCluster& cluster, const LocalMember& member, DoctorFindings& findings) {
    auto settings = conf::load_node_settings(member.config_file());
    if (!settings) return findings.push_back({Verdict::bad, member.spec.name, settings.error().message});

    bool has_identity = ::access(layout::identity_file(member.data_dir).c_str(), R_OK) == 0;
    if (!has_identity)
        findings.push_back(
            {Verdict::bad, member.spec.name, "the data directory is missing or incomplete: " + member.data_dir});
    if (const auto checked = check_data_owner(cluster, member); !checked)
        findings.push_back({Verdict::bad, member.spec.name, checked.error().message + "; " + checked.error().hint});
    for (const Error& unknown : find_unknown_users(member))
        findings.push_back({Verdict::warning, member.spec.name, unknown.message + "; " + unknown.hint});

    examine_ports(member, *settings, findings);
    examine_disk(member, *settings, findings);
    const Duration election_timeout = examine_election_timeout(member, settings->raft.election_timeout, findings);
    examine_sync(member, election_timeout, findings);
    examine_fd_limit(member, *settings, findings);
}

/// Adds a finding for each exposed private key, and for each certificate that is invalid or about to expire.
void examine_certificates(const LocatedCluster& cluster, DoctorFindings& findings) {
    std::vector<CertificateFile> certificates = list_cluster_certificates(cluster.dir, *cluster.spec);
    if (certificates.empty()) return;
    mark_revoked(certificates, query_revoked_keys(cluster));
    const bool can_sign_here = can_sign(cluster.dir, *cluster.spec);

    const size_t before = findings.size();
    std::string first_expiry;
    for (const CertificateFile& certificate : certificates) {
        if (certificate.is_key_exposed)
            findings.push_back(
                {Verdict::warning, "tls",
                 fmt::format(
                     "the private key for {} is readable by other users; run {}", certificate.file,
                     shell_join({"chmod", "600", certificate.file.substr(0, certificate.file.rfind('.')) + ".key"}))});
        if (!certificate.info || !certificate.problem.empty()) {
            findings.push_back({Verdict::bad, "tls",
                                certificate.file + ": " +
                                    (certificate.info ? certificate.problem : certificate.info.error().message) + ": " +
                                    renewal_hint(certificate, can_sign_here)});
            continue;
        }

        // The first ten characters are the date, which can be compared as text.
        const std::string expiry = format_expiry(*certificate.info).substr(0, 10);
        if (first_expiry.empty() || expiry < first_expiry) first_expiry = expiry;
        if (certificate.info->expires_soon())
            findings.push_back({certificate.info->remaining_s > 0 ? Verdict::warning : Verdict::bad, "tls",
                                fmt::format("{} {} on {}: {}", certificate.file,
                                            certificate.info->remaining_s > 0 ? "expires" : "expired", expiry,
                                            renewal_hint(certificate, can_sign_here))});
    }

    // If there was no problem, one finding covers all certificates.
    if (findings.size() == before)
        findings.push_back(
            {Verdict::good, "tls",
             fmt::format("{} certificates; the earliest expires on {}", certificates.size(), first_expiry)});
}

void examine_cluster(const LocatedCluster& cluster, DoctorFindings& findings) {
    const ClusterView view = observe_with_gateways(cluster, kDoctorQueryTimeout);
    for (const GatewayView* gateway : failed_gateways(view)) {
        // examine_gateway() has already reported a local gateway that fails its health check.
        const bool is_reported =
            find_local_member(cluster, gateway->member) && gateway->health && !gateway->health->failure.empty();
        if (!is_reported)
            findings.push_back(
                {Verdict::bad, gateway->member,
                 fmt::format("the gateway at {} cannot serve: {}; run raftctl why", gateway->url, gateway->failure)});
    }

    if (view.kafka)
        for (const view::KafkaProblem& problem : view.kafka->problems)
            findings.push_back({problem.degrades_cluster ? Verdict::bad : Verdict::warning, "kafka",
                                problem.message + "; " + problem.hint});
    for (const view::LimitProblem& limit : view::find_limit_problems(view))
        findings.push_back(
            {limit.degrades_cluster ? Verdict::bad : Verdict::warning, "limits", limit.message + "; " + limit.hint});
    for (const view::Note& note : view::find_notes(view))
        findings.push_back({Verdict::note, note.member.empty() ? "cluster" : note.member, note.text()});
}

/// Checks a container for RAFTD_CLUSTER_ID. A command that runs in a container has that container's environment.
void examine_pin(const LocatedCluster& cluster, DoctorFindings& findings) {
    if (!is_generated(cluster.file) || read_environment().contains("RAFTD_CLUSTER_ID")) return;
    findings.push_back({Verdict::note, "cluster",
                        fmt::format("the ID is not pinned, so an empty cluster starts if all volumes are lost; set "
                                    "RAFTD_CLUSTER_ID={} on all members (with Helm, the value clusterId)",
                                    to_hex(cluster.spec->id))});
}

Report report_doctor_findings(const Context& context, const DoctorFindings& findings) {
    Json list = Json::array();
    std::vector<std::vector<Cell>> rows;
    for (const DoctorFinding& finding : findings) {
        const char* verdict_name = kVerdictNames[static_cast<size_t>(finding.verdict)];
        Json entry = Json::object();
        entry.add("verdict", verdict_name).add("subject", finding.subject).add("message", finding.what);
        if (finding.measured) entry.add("measured", *finding.measured);
        list.add(entry);
        rows.push_back({{verdict_name, kVerdictTones[static_cast<size_t>(finding.verdict)]},
                        finding.subject + ": " + finding.what});
    }

    Report report(Json::object().add("findings", list));
    report.colored(format_table(rows, "ll", is_color_enabled(context, STDOUT_FILENO)));
    if (std::ranges::count(findings, Verdict::bad, &DoctorFinding::verdict) != 0) report.set_outcome(Errc::failed);
    return report;
}

Result<Report> run_doctor(const Context& context) {
    TRY(cluster, find_local_cluster(context));
    TRY(members, local_members(cluster, {}));
    warn_of_skipped_members(context, cluster);

    DoctorFindings findings;
    auto daemon = find_daemon();
    findings.push_back({daemon ? Verdict::good : Verdict::bad, "raftd", daemon ? *daemon : daemon.error().message});
    examine_clock(findings);
    examine_certificates(cluster, findings);
    examine_addresses(cluster, members, findings);
    for (const LocalMember& member : members) {
        examine_member(cluster, member, findings);
        examine_gateway(cluster, member, findings);
    }
    examine_cluster(cluster, findings);
    examine_pin(cluster, findings);

    // If this user may not query the members, the findings would show running members as down.
    TRY_VOID(check_status_allowed());
    if (is_interrupted()) return interrupted_error();
    return report_doctor_findings(context, findings);
}

}  // namespace

void add_doctor(Command& raftctl) {
    raftctl
        .add_subcommand({.name = "doctor",
                         .group = "diagnostics",
                         .summary = "check this machine's disks, ports, limits and settings",
                         .examples = "raftctl doctor\nraftctl doctor -o json",
                         .is_local = true})
        .set_handler(run_doctor);
}

}  // namespace raftd::cli
