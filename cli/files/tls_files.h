// Where a cluster's certificates lie, and how missing ones are made. A member's folder has `tls/`, where also
// the certificate of the gate beside it is; beside
// cluster.toml, `tls/` is what raftctl itself uses, and `tls/authority/` is what signs: it belongs on one
// machine. Good files stay as they are, so the next call continues an interrupted one.
#pragma once

#include <filesystem>
#include <optional>
#include <string>
#include <vector>

#include "cli/files/authority.h"
#include "cli/files/directory_builder.h"
#include "conf/settings.h"
#include "conf/tokens.h"

namespace raftd::cli {

/// Both authorities of a cluster: anyone who has them can make any certificate of it.
struct ClusterCas {
    std::string cluster_name;  // its name
    KeyPair members, clients;
    std::filesystem::path cluster_dir = {};
};
enum class CaLocation : uint8_t {
    none,    // the cluster has no certificates, as far as this folder tells
    local,   //
    remote,  // it has, and its authorities are on another machine
};
/// Of the folder of a cluster.toml.
CaLocation locate_ca(const std::filesystem::path& cluster_dir, const conf::ClusterSpec& spec);
/// The error when they are needed here but are elsewhere; `default_hint` is the hint.
Error remote_ca_error(const std::filesystem::path& cluster_dir, const std::string& hint);
/// Errors: not_found, failed (one has ended), bad_input.
Result<ClusterCas> load_cas(const std::filesystem::path& cluster_dir, const std::string& cluster_name);

/// What a command that signs needs. `default_hint`: where the authorities are on another machine. Errors:
/// those of load_cas(), and conflict.
Result<ClusterCas> require_local_cas(const std::filesystem::path& cluster_dir, const conf::ClusterSpec& spec,
                                     const std::string& hint);

/// Who gets certificates, and the folder that they lie in.
struct CertificateHolder {
    std::filesystem::path dir;
    Principal principal;
    std::string name;                     // for people
    std::vector<std::string> hosts = {};  // of a gate: under which others reach it
};
/// raftctl here, with all rights.
CertificateHolder admin_holder(const std::filesystem::path& cluster_dir, const conf::ClusterSpec& spec);
/// Of the member whose folder is `own`.
CertificateHolder member_holder(const std::filesystem::path& member_dir, const conf::ClusterSpec& spec,
                                const conf::MemberSpec& member);
/// The gate whose certificate is in that folder; nothing: there is none.
std::optional<CertificateHolder> load_gateway_holder(const std::filesystem::path& dir);
/// What a gate's certificate allows, unless told otherwise: cursors that hold records back are for others.
inline constexpr Permissions kDefaultGatewayPermissions{.read = true, .append = true};
/// A folder for somebody else's certificate can be made there. Errors: conflict, bad_input.
Result<void> check_new_tls_dir(const std::string& dir);

struct IssueOptions {
    int days = kCertificateValidityDays;
    bool replace = false;  // also in place of a good certificate
};
using WrittenPaths = std::vector<std::string>;  // paths

/// Makes or repairs what `holder` needs: its certificate, its key, and copies of the authorities that it
/// trusts.
Result<void> ensure_certificate(DirectoryBuilder& builder, const ClusterCas& cas,
                                const CertificateHolder& holder, const IssueOptions& issue_options,
                                WrittenPaths& written);

/// Describes the certificate that the gateway of `member` should have in `folder`. The permissions and hosts
/// of an earlier certificate are kept, and the host of the member's `http` is added.
CertificateHolder gateway_holder(const std::filesystem::path& cluster_dir, const std::filesystem::path& dir,
                                 const conf::ClusterSpec& spec, const conf::MemberSpec& member);
/// Creates or repairs the certificate of the member's gateway in `folder`. Does nothing if the member has
/// neither a gateway nor such a certificate.
Result<void> ensure_gateway_certificate(DirectoryBuilder& builder, const ClusterCas& cas,
                                        const std::filesystem::path& dir, const conf::ClusterSpec& spec,
                                        const conf::MemberSpec& member, IssueOptions issue_options,
                                        WrittenPaths& written);
/// Stores a copy of a certificate that is about to move to another machine, without its key, so that
/// gateway_holder() can keep its permissions and hosts.
Result<void> save_gateway_certificate(DirectoryBuilder& builder, const std::filesystem::path& cluster_dir,
                                      const CertificateHolder& gateway);

struct TlsSetup {
    WrittenPaths written;
    std::vector<std::pair<std::filesystem::path, std::string>> settings;  // folders and texts of raftd.toml
    bool has_new_ca = false;  // members trusted another authority before
};
/// Authorities, raftctl's own certificate, and those of all members with a folder here. `settings` are yet to
/// be written, by write_tls_settings(): the last step, as from there on a member needs the rest. Errors:
/// bad_input (a raftd.toml), failed, io.
Result<TlsSetup> set_up_cluster_tls(DirectoryBuilder& builder, const std::filesystem::path& cluster_dir,
                                    const conf::ClusterSpec& spec, const IssueOptions& issue_options);
Result<void> write_tls_settings(DirectoryBuilder& builder, const TlsSetup& setup);
/// For a member that is to join, whose folder `own` exists already.
Result<void> set_up_member_tls(DirectoryBuilder& builder, const ClusterCas& cas,
                               const std::filesystem::path& member_dir, const conf::ClusterSpec& spec,
                               const conf::MemberSpec& member);

struct CertificateFile {
    std::string file;
    Result<CertificateInfo> info;
    bool is_key_exposed = false;  // others than this user may read its key
    std::string problem = {};     // why nobody takes it, though it can be read; empty: they do
};
/// In these folders, without the copies of authorities.
std::vector<CertificateFile> list_certificates(const std::vector<std::filesystem::path>& dirs);
/// The command that puts another one in its place.
std::string renewal_hint(const CertificateFile& certificate);
/// The folders of a cluster in which there may be some: NODE/tls of members here.
std::vector<std::filesystem::path> member_tls_dirs(const std::filesystem::path& cluster_dir,
                                                   const conf::ClusterSpec& spec);
/// And before them tls/authority, tls, and those of users that are still here.
std::vector<std::filesystem::path> all_tls_dirs(const std::filesystem::path& cluster_dir,
                                                const conf::ClusterSpec& spec);
/// Who may use the gates of a cluster by a token; none if the file isn't there. Errors: bad_input, io.
Result<conf::Tokens> load_tokens(const std::filesystem::path& cluster_dir);
Result<void> save_tokens(const std::filesystem::path& cluster_dir, const conf::Tokens& tokens);

/// Removes all that is made here from a folder, and then the folder if it is empty.
void remove_certificates(const std::filesystem::path& dir);

}  // namespace raftd::cli
