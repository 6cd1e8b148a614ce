// `raftctl tls client` and `gate`: issue certificates and permissions to clients and gateways.
#include "base/format.h"
#include "cli/framework/flags.h"
#include "cli/local/local_member.h"
#include "cli/tls/permission_flags.h"
#include "cli/tls/tls_files.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr const char* kUserDaysHelp = "validity period of the certificate, in days; default 365";

struct TlsUserOptions {
    int days = kCertificateValidityDays;
    std::string user = {};  // name of the client, or of the gateway's member
    PermissionFlags permissions = {};
    std::string into = {};                // output directory; default ./USER-tls
    std::vector<std::string> hosts = {};  // host names for a gateway certificate
};

Result<Report> tls_client(const Context& context, const TlsUserOptions& options) {
    TRY(permissions, options.permissions.resolve());
    TRY(cluster, load_cluster_file(context));
    const Principal principal{cluster.spec->id, {}, permissions, options.user};
    TRY(uri, make_principal_uri(principal));

    TRY(lock, lock_cluster(context, cluster));
    TRY(cas, require_local_cas(cluster.dir, *cluster.spec, "run this command on that machine"));

    const std::string dir = options.into.empty() ? options.user + "-tls" : options.into;
    TRY_VOID(check_new_tls_dir(dir));
    DirectoryBuilder builder;
    WrittenPaths written;
    TRY_VOID(ensure_certificate(builder, cas, {dir, principal, options.user}, {options.days}, written));
    builder.commit();

    Report report(Json::object().add("dir", dir).add("uri", uri));
    report.note(fmt::format("created {}: anyone with these files can act as {} (permissions: {})", dir, options.user,
                            text_of(permissions)));
    const char* example = has_permission(permissions, Permission::monitor) ? " status" : " append RECORD";
    if (permissions.is_limited()) example = " topic list";
    return report.hint("raftctl --credentials " + shell_quote(dir) + example);
}

Result<Report> tls_gateway(const Context& context, const TlsUserOptions& options) {
    TRY(cluster, load_cluster_file(context));
    const bool has_permissions = options.permissions.plain != Permissions{};
    const Principal principal{
        cluster.spec->id, {}, has_permissions ? options.permissions.plain : kDefaultGatewayPermissions, options.user};
    // This only validates the name.
    TRY_VOID(make_principal_uri(principal));

    TRY(lock, lock_cluster(context, cluster));
    TRY(cas, require_local_cas(cluster.dir, *cluster.spec,
                               "run this command with --into DIR on that machine, then move the files from "
                               "DIR to MEMBER/tls here"));

    const auto member = options.into.empty() ? find_local_member(cluster, options.user) : std::nullopt;
    std::string dir = options.into;
    if (dir.empty()) dir = member ? member->dir + "/tls" : options.user + "-tls";
    if (!member) TRY_VOID(check_new_tls_dir(dir));

    // A member keeps the hosts and permissions that the flags do not replace.
    const conf::MemberSpec* listed = conf::find_member(*cluster.spec, options.user);
    CertificateHolder holder{dir, principal, options.user, options.hosts};
    if (listed != nullptr) {
        const CertificateHolder current = gateway_holder(cluster.dir, dir, *cluster.spec, *listed);
        if (holder.hosts.empty()) holder.hosts = current.hosts;
        add_advertised_hosts(cluster.dir, *listed, holder.hosts);
        if (!has_permissions) holder.principal.permissions = current.principal.permissions;
    }
    if (holder.hosts.empty())
        return error(Errc::bad_input, fmt::format("--host is required because {} is not a member", options.user),
                     "raftctl tls gateway " + options.user + " --host HOST");

    DirectoryBuilder builder;
    WrittenPaths written;
    TRY_VOID(ensure_certificate(builder, cas, holder, {.days = options.days, .replace = true}, written));
    // Keep a copy of a remote member's certificate, so that a renewal here preserves its hosts and permissions.
    if (listed != nullptr && !member) TRY_VOID(save_gateway_certificate(builder, cluster.dir, holder));
    builder.commit();

    Report report(Json::object().add("dir", dir).add("hosts", Json::string_array(holder.hosts)));
    report.note(fmt::format("created a gateway certificate for {} in {} (permissions: {})",
                            fmt::join(holder.hosts, ", "), member ? options.user + "/tls" : dir,
                            text_of(holder.principal.permissions)));

    // The next step depends on whether the gateway belongs to a local member, to a remote one, or to none.
    const bool needs_public_address = member && conf::is_loopback(member->spec.http) && !options.hosts.empty();
    if (needs_public_address || (member && !conf::has_gateway(member->spec)))
        return report.hint("raftctl member set " + options.user + " --http 0.0.0.0:7301");
    if (member) return report.note("a running gateway will load the certificate within a few seconds");
    if (listed != nullptr)
        return report.note(fmt::format("move the files to tls/ in {}'s directory on its machine", options.user));
    return report.hint("raftgate --credentials " + shell_quote(dir) + " --cluster PATH --listen 0.0.0.0:7400");
}

}  // namespace

void add_tls_users(Command& tls) {
    Command& client =
        tls.add_subcommand({.name = "client",
                            .summary = "create a client certificate with the given permissions",
                            .examples = "raftctl tls client ingest --permissions append\n"
                                        "raftctl tls client shop --allow 'append:order/*' --allow 'read:order/*'",
                            .is_local = true});
    TlsUserOptions& options = client.set_handler(tls_client);
    client.add_string("USER", options.user, "user name (letters, digits, `-`, `_` and `.`)").required();
    options.permissions.add_to(client);
    client.add_string("--into DIR", options.into, "directory to create; default: USER-tls");
    client.add_number("--days N", options.days, kUserDaysHelp, {1, kCaValidityDays});

    Command& gateway = tls.add_subcommand({.name = "gateway",
                                           .summary = "create an HTTPS certificate for a gateway",
                                           .examples = "raftctl tls gateway n1 --host log.example.org --host 10.0.0.1\n"
                                                       "raftctl tls gateway n1 --permissions admin\n"
                                                       "raftctl tls gateway n2 --host log2.example.org --into for-n2",
                                           .is_local = true});
    TlsUserOptions& gateway_options = gateway.set_handler(tls_gateway);
    gateway
        .add_string("NAME", gateway_options.user, "name of the gateway's member, or any name for a standalone gateway")
        .required();
    gateway.add_string("--host HOST", gateway_options.hosts,
                       "host name or address; may be repeated; replaces the current hosts; if omitted, a "
                       "member keeps its current hosts");
    gateway_options.permissions.add_plain_to(gateway);
    gateway.add_string("--into DIR", gateway_options.into,
                       "directory to create; default: the member's tls/, or NAME-tls");
    gateway.add_number("--days N", gateway_options.days, kUserDaysHelp, {1, kCaValidityDays});
}

}  // namespace raftd::cli
