// `raftctl tls`: manages the cluster's certificates. The commands here work only on local files. Only `tls show`
// contacts the members, for the tokens and the revoked keys.
#include <algorithm>

#include "base/format.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/token_table.h"
#include "cli/framework/flags.h"
#include "cli/local/supervision.h"
#include "cli/local/survey.h"
#include "cli/membership/membership.h"
#include "cli/tls/tls_files.h"
#include "conf/load.h"
#include "conf/tokens.h"

namespace raftd::cli {
void add_tls_users(Command& tls);   // client, gateway
void add_tls_revoke(Command& tls);  // revoke, revoked, unrevoke
std::optional<conf::Tokens> load_shown_tokens(Context context);

namespace fs = std::filesystem;
namespace {

struct TlsOptions {
    int days = kCertificateValidityDays;
    std::vector<std::string> nodes;  // members to renew; empty selects all local members and raftctl
    std::string into;                // output directory for a remote member's files
};

std::string relative_to_cluster(const LocatedCluster& cluster, const std::string& file) {
    return fs::path(file).lexically_proximate(cluster.dir).string();
}

/// Lists the directories that contain the written files, such as "tls/authority, tls, n1/tls".
std::string format_written_dirs(const LocatedCluster& cluster, const WrittenPaths& written) {
    std::vector<std::string> dirs;
    for (const std::string& file : written) {
        std::string dir = relative_to_cluster(cluster, fs::path(file).parent_path().string());
        if (std::ranges::find(dirs, dir) == dirs.end()) dirs.push_back(dir);
    }
    return fmt::format("{}", fmt::join(dirs, ", "));
}

/// Returns the PIDs of the running members whose files were rewritten.
std::vector<std::string> pids_to_reload(const LocatedCluster& cluster, const WrittenPaths& written) {
    std::vector<std::string> pids;
    auto members = local_members(cluster, {});
    if (!members) return pids;  // no local members
    for (const LocalMember& member : *members) {
        auto is_member_file = [&](const std::string& file) { return file.starts_with(member.dir + "/"); };
        const std::optional<pid_t> pid = visible_pid(find_process(daemon_of(member)));
        if (pid && std::ranges::any_of(written, is_member_file)) pids.push_back(std::to_string(*pid));
    }
    return pids;
}

void note_reload(Report& report, const std::vector<std::string>& pids) {
    if (!pids.empty()) report.note("running members load the new files within a few seconds");
}

std::vector<std::string> remote_member_names(const LocatedCluster& cluster) {
    std::vector<std::string> names;
    std::error_code ec;
    for (const conf::MemberSpec& member : cluster.spec->members)
        if (member.data.empty() || !fs::is_directory(fs::path(cluster.dir) / member.data, ec))
            names.push_back(member.name);
    return names;
}

void note_remote_members(Report& report, const std::vector<std::string>& names) {
    if (names.empty()) return;
    report.note(
        fmt::format("{0} {1} not on this machine; for each remote member, run a command like "
                    "the following on this machine: raftctl tls renew {2} --into for-{2}",
                    fmt::join(names, ", "), names.size() == 1 ? "is" : "are", names.front()));
}

/// Describes what `tls init` has written, and whether the members need a restart or only a reload.
Report report_tls_init(const LocatedCluster& cluster, const TlsSetup& setup) {
    std::vector<std::string> files, changed_settings;
    for (const std::string& file : setup.written) files.push_back(relative_to_cluster(cluster, file));
    for (const auto& [member_dir, text] : setup.settings)
        changed_settings.push_back(relative_to_cluster(cluster, member_dir.string()));
    const bool has_created_ca = std::ranges::find(files, "tls/authority/members-ca.pem") != files.end();
    const bool needs_restart = !changed_settings.empty() || has_created_ca || setup.has_new_ca;
    const std::vector<std::string> remote = remote_member_names(cluster);

    const Json result = Json::object()
                            .add("dir", cluster.dir)
                            .add("written", Json::string_array(files))
                            .add("settings_changed", Json::string_array(changed_settings))
                            .add("restart_all", needs_restart)
                            .add("remote", Json::string_array(remote));
    Report report(result);

    if (!files.empty()) report.note("created the missing files in " + format_written_dirs(cluster, setup.written));
    if (!changed_settings.empty())
        report.note(
            fmt::format("set dir = \"tls\" under [tls] in the raftd.toml of {}", fmt::join(changed_settings, ", ")));
    if (files.empty() && changed_settings.empty())
        report.note("TLS is already set up; run raftctl tls show to list the certificates");
    if (!files.empty()) note_remote_members(report, remote);

    if (needs_restart) {
        report.note("members with and without certificates cannot communicate, so restart all members together");
        report.hint("raftctl stop && raftctl start");
    } else {
        note_reload(report, pids_to_reload(cluster, setup.written));
    }
    return report;
}

/// Returns the ID for the certificate of `member`. Only the cluster knows it if cluster.toml omits it.
Result<NodeId> find_member_id(const Context& context, const conf::MemberSpec& member) {
    if (member.id != NodeId{}) return member.id;

    TRY(cluster, find_local_cluster(context));
    const auto list = wait_for_stable_members(context, cluster);
    if (!list)
        return wrap_error(list.error(), list.error().code,
                          fmt::format("cannot look up the ID of {}: {}", member.name, list.error().message),
                          "copy the id from the member's data/identity.toml to its block in " + cluster.file);
    const pb::MemberInfo* current = find_by_name(*list, member.name);
    if (current == nullptr) return no_such_member_error(*list, member.name);
    return NodeId{current->id()};
}

/// Writes new certificates for one remote member to the --into directory.
Result<WrittenPaths> renew_remote_member(const Context& context, const LocatedCluster& cluster, const ClusterCas& cas,
                                         const TlsOptions& options) {
    if (options.nodes.size() != 1)
        return error(Errc::bad_input, "--into requires exactly one member", "raftctl tls renew n2 --into for-n2");
    const conf::MemberSpec* member = conf::find_member(*cluster.spec, options.nodes.front());
    if (member == nullptr)
        return error(Errc::bad_input,
                     fmt::format("{} has no member named `{}`", cluster.spec->name, options.nodes.front()),
                     "run raftctl status to list the members");

    TRY_VOID(check_new_tls_dir(options.into));
    TRY(id, find_member_id(context, *member));

    DirectoryBuilder builder;
    WrittenPaths written;
    const Principal principal{cluster.spec->id, id};
    TRY_VOID(ensure_certificate(builder, cas, {options.into, principal, member->name},
                                {.days = options.days, .replace = true}, written));
    TRY_VOID(ensure_gateway_certificate(builder, cas, options.into, *cluster.spec, *member,
                                        {.days = options.days, .replace = true}, written));
    builder.commit();
    return written;
}

Result<WrittenPaths> renew_local_members(const LocatedCluster& cluster, const ClusterCas& cas,
                                         const TlsOptions& options) {
    auto members = local_members(cluster, options.nodes);
    const bool has_only_remote_members = !members && members.error().code == Errc::not_found && options.nodes.empty();
    if (!members && !has_only_remote_members) {
        Error failure = members.error();
        if (failure.code == Errc::not_found)
            failure.hint =
                "for a remote member, run raftctl tls renew MEMBER --into DIR and move the files to its "
                "machine";
        return failure;
    }

    WrittenPaths written;
    DirectoryBuilder builder;  // replaces files one by one; an error does not undo earlier renewals
    const IssueOptions issue_options{.days = options.days, .replace = true};
    if (options.nodes.empty())
        TRY_VOID(ensure_certificate(builder, cas, admin_holder(cluster.dir, *cluster.spec), issue_options, written));
    for (const LocalMember& member : members ? *members : std::vector<LocalMember>{}) {
        TRY_VOID(ensure_certificate(builder, cas, member_holder(member.dir, *cluster.spec, member.spec), issue_options,
                                    written));
        TRY_VOID(ensure_gateway_certificate(builder, cas, member.dir + "/tls", *cluster.spec, member.spec,
                                            issue_options, written));
    }
    builder.commit();
    return written;
}

std::string format_validity_left(const CertificateInfo& info) {
    if (info.remaining_s <= 0) return "expired";
    return std::to_string(info.days_left()) + (info.days_left() == 1 ? " day" : " days");
}

Json certificate_to_json(const LocatedCluster& cluster, const CertificateFile& certificate) {
    Json json = Json::object();
    json.add("file", relative_to_cluster(cluster, certificate.file));
    if (!certificate.info) return json.add("error", certificate.info.error().message);
    if (!certificate.problem.empty()) json.add("error", certificate.problem);
    return json.add("subject", certificate.info->subject)
        .add("uri", null_if_empty(certificate.info->uri))
        .add("hosts", Json::string_array(certificate.info->hosts))
        .add("expires", format_expiry(*certificate.info))
        .add("days_left", certificate.info->days_left())
        .add("expires_soon", certificate.info->expires_soon());
}

/// Returns the text that follows the file name in the warning about an invalid or expiring certificate.
std::string describe_problem(const CertificateFile& certificate) {
    if (!certificate.info) return ": " + certificate.info.error().message;
    if (!certificate.problem.empty()) return ": " + certificate.problem;
    return certificate.info->remaining_s > 0 ? " expires in " + format_validity_left(*certificate.info)
                                             : " has expired";
}

std::string describe_identity(const CertificateInfo& info) {
    if (!info.uri.empty()) return info.uri;
    return info.hosts.empty() ? "certificate authority" : fmt::to_string(fmt::join(info.hosts, ","));
}

void add_certificates(Report& report, const LocatedCluster& cluster, const std::vector<CertificateFile>& certificates) {
    std::vector<std::vector<std::string>> rows{{"CERTIFICATE", "SUBJECT", "EXPIRES", "LEFT", "URI"}};
    for (const CertificateFile& certificate : certificates) {
        if (certificate.info && !certificate.problem.empty())
            rows.push_back({relative_to_cluster(cluster, certificate.file), certificate.info->subject, "-", "-",
                            certificate.problem});
        else if (certificate.info)
            rows.push_back({relative_to_cluster(cluster, certificate.file), certificate.info->subject,
                            format_expiry(*certificate.info).substr(0, 10), format_validity_left(*certificate.info),
                            describe_identity(*certificate.info)});
        else
            rows.push_back(
                {relative_to_cluster(cluster, certificate.file), "-", "-", "-", certificate.info.error().message});
    }
    report.data(format_table(rows, "lllrl"));

    std::vector<std::string> hints;
    for (const CertificateFile& certificate : certificates) {
        if (certificate.info && certificate.problem.empty() && !certificate.info->expires_soon()) continue;
        report.warning(relative_to_cluster(cluster, certificate.file) + describe_problem(certificate));
        std::string hint = renewal_hint(certificate, can_sign(cluster.dir, *cluster.spec));
        if (std::ranges::find(hints, hint) == hints.end()) hints.push_back(std::move(hint));
    }
    for (const std::string& hint : hints) report.hint(hint);
}

Result<Report> tls_init(const Context& context, const TlsOptions& options) {
    TRY(cluster, load_cluster_file(context));
    if (is_generated(cluster.file)) return environment_decides_error("enable TLS");
    TRY_VOID(check_unambiguous_target(context, cluster));
    TRY(lock, lock_cluster(context, cluster));

    // A second CA would issue certificates that the existing members reject.
    if (locate_ca(cluster.dir, *cluster.spec) == CaLocation::external) return external_ca_error();
    if (locate_ca(cluster.dir, *cluster.spec) == CaLocation::remote)
        return remote_ca_error(cluster.dir,
                               "run raftctl tls init on that machine; if that machine is lost, remove "
                               "tls/ here and in each member's directory, and start over");

    DirectoryBuilder builder;
    TRY(setup, set_up_cluster_tls(builder, cluster.dir, *cluster.spec, {options.days}));
    // Keep the certificates even if writing the settings fails, because a member whose settings enable TLS needs them.
    builder.commit();
    TRY_VOID(write_tls_settings(builder, setup));
    return report_tls_init(cluster, setup);
}

Result<Report> tls_renew(const Context& context, const TlsOptions& options) {
    TRY(cluster, load_cluster_file(context));
    TRY(lock, lock_cluster(context, cluster));
    TRY(cas, require_local_cas(cluster.dir, *cluster.spec,
                               "run raftctl tls renew MEMBER --into DIR on that machine, then move the files "
                               "from DIR to MEMBER/tls here"));

    if (options.nodes.empty()) warn_of_unlisted_members(context, cluster);
    const bool is_remote = !options.into.empty();
    TRY(written,
        is_remote ? renew_remote_member(context, cluster, cas, options) : renew_local_members(cluster, cas, options));

    const std::vector<std::string> pids = pids_to_reload(cluster, written);
    std::vector<std::string> files;
    for (const std::string& file : written) files.push_back(is_remote ? file : relative_to_cluster(cluster, file));
    Report report(
        Json::object().add("written", Json::string_array(files)).add("reload_pids", Json::string_array(pids)));

    if (is_remote)
        return report.note(
            fmt::format("created {}: move the files to {}/tls on its machine (create the directory if "
                        "necessary), and set dir = \"tls\" under [tls] in its raftd.toml. A running member "
                        "with TLS loads them within a few seconds",
                        options.into, options.nodes.front()));

    report.note("renewed the certificates in " + format_written_dirs(cluster, written));
    note_reload(report, pids);
    return report;
}

Result<Report> tls_show(const Context& context) {
    TRY(cluster, load_cluster_file(context));
    std::vector<CertificateFile> certificates = list_cluster_certificates(cluster.dir, *cluster.spec);
    if (certificates.empty())
        return error(Errc::not_found, cluster.spec->name + " has no certificates on this machine", "raftctl tls init");
    const std::optional<conf::Tokens> tokens = load_shown_tokens(context);  // also loads raftctl's credentials
    mark_revoked(certificates, query_revoked_keys(cluster));

    Json list = Json::array();
    for (const CertificateFile& certificate : certificates) list.add(certificate_to_json(cluster, certificate));
    const auto token_list = tokens ? std::optional(Json::array_of(*tokens, token_to_json)) : std::nullopt;
    Report report(Json::object().add("certificates", list).add("tokens", token_list));
    add_certificates(report, cluster, certificates);
    if (tokens && !tokens->empty()) report.data("\n" + format_tokens(*tokens));
    return report;
}

void add_days_flag(Command& command, TlsOptions& options) {
    command.add_number("--days N", options.days, "validity period of the new certificates, in days; default 365",
                       {1, kCaValidityDays});
}

}  // namespace

void add_tls(Command& raftctl) {
    Command& tls =
        raftctl.add_subcommand({.name = "tls",
                                .arguments = "init|renew|client|gateway|revoke|revoked|unrevoke|show",
                                .group = "security",
                                .summary = "create, renew and revoke certificates",
                                .examples = "raftctl tls init\nraftctl tls client ingest --permissions append"});

    Command& init = tls.add_subcommand({.name = "init",
                                        .summary = "create any missing CAs, certificates and TLS settings",
                                        .examples = "raftctl tls init\nraftctl tls init --days 90",
                                        .is_local = true});
    add_days_flag(init, init.set_handler(tls_init));

    Command& renew = tls.add_subcommand({.name = "renew",
                                         .summary = "issue new certificates to members and raftctl itself",
                                         .examples = "raftctl tls renew\nraftctl tls renew n2 --into for-n2",
                                         .is_local = true});
    TlsOptions& renew_options = renew.set_handler(tls_renew);
    renew.add_string("MEMBER", renew_options.nodes,
                     "members to renew; default: all on this machine, and raftctl itself");
    renew.add_string("--into DIR", renew_options.into, "write the files for one remote member to this directory");
    add_days_flag(renew, renew_options);

    add_tls_users(tls);
    add_tls_revoke(tls);
    tls.add_subcommand({.name = "show",
                        .summary = "list the certificates, their expiration dates, and the tokens",
                        .examples = "raftctl tls show\nraftctl tls show -o json"})
        .set_handler(tls_show);
}

}  // namespace raftd::cli
