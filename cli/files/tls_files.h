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
#include "cli/files/member_folder.h"
#include "conf/settings.h"
#include "conf/tokens.h"

namespace raftd::cli {

/// Both authorities of a cluster: anyone who has them can make any certificate of it.
struct Authorities {
    std::string cluster;  // its name
    KeyPair members, clients;
    std::filesystem::path cluster_folder = {};
};
enum class Signing : uint8_t {
    nowhere,    // the cluster has no certificates, as far as this folder tells
    here,       //
    elsewhere,  // it has, and its authorities are on another machine
};
/// Of the folder of a cluster.toml.
Signing signing_of(const std::filesystem::path& cluster_folder, const conf::ClusterSpec& spec);
/// The error when they are needed here but are elsewhere; `way_out` is the hint.
Error signs_elsewhere(const std::filesystem::path& cluster_folder, const std::string& way_out);
/// Errors: not_found, failed (one has ended), bad_input.
Result<Authorities> load_authorities(const std::filesystem::path& cluster_folder, const std::string& cluster);

/// What a command that signs needs. `way_out`: where the authorities are on another machine. Errors: those of
/// load_authorities(), and conflict.
Result<Authorities> signer_of(const std::filesystem::path& cluster_folder, const conf::ClusterSpec& spec,
                              const std::string& way_out);

/// Who gets certificates, and the folder that they lie in.
struct Holder {
    std::filesystem::path folder;
    Certified who;
    std::string name;                     // for people
    std::vector<std::string> hosts = {};  // of a gate: under which others reach it
};
/// raftctl here, with all rights.
Holder own_holder(const std::filesystem::path& cluster_folder, const conf::ClusterSpec& spec);
/// Of the member whose folder is `own`.
Holder member_holder(const std::filesystem::path& own, const conf::ClusterSpec& spec,
                     const conf::MemberSpec& member);
/// The gate whose certificate is in that folder; nothing: there is none.
std::optional<Holder> gate_in(const std::filesystem::path& folder);
/// What a gate's certificate allows, unless told otherwise: cursors that hold records back are for others.
inline constexpr Rights kRightsOfGate{.read = true, .append = true};
/// A folder for somebody else's certificate can be made there. Errors: conflict, bad_input.
Result<void> check_new(const std::string& into);

struct Terms {
    int days = kCertificateDays;
    bool replace = false;  // also in place of a good certificate
};
using Written = std::vector<std::string>;  // paths

/// Makes or repairs what `holder` needs: its certificate, its key, and copies of the authorities that it
/// trusts.
Result<void> certify(FolderMaker& maker, const Authorities& by, const Holder& holder, const Terms& terms,
                     Written& written);

/// Describes the certificate that the gateway of `member` should have in `folder`. The permissions and hosts
/// of an earlier certificate are kept, and the host of the member's `http` is added.
Holder gate_holder(const std::filesystem::path& cluster_folder, const std::filesystem::path& folder,
                   const conf::ClusterSpec& spec, const conf::MemberSpec& member);
/// Creates or repairs the certificate of the member's gateway in `folder`. Does nothing if the member has
/// neither a gateway nor such a certificate.
Result<void> certify_gateway(FolderMaker& maker, const Authorities& by, const std::filesystem::path& folder,
                             const conf::ClusterSpec& spec, const conf::MemberSpec& member, Terms terms,
                             Written& written);
/// Stores a copy of a certificate that is about to move to another machine, without its key, so that
/// gate_holder() can keep its permissions and hosts.
Result<void> save_gateway_certificate(FolderMaker& maker, const std::filesystem::path& cluster_folder,
                                      const Holder& gate);

struct Secured {
    Written written;
    std::vector<std::pair<std::filesystem::path, std::string>> settings;  // folders and texts of raftd.toml
    bool new_trust = false;  // members trusted another authority before
};
/// Authorities, raftctl's own certificate, and those of all members with a folder here. `settings` are yet to
/// be written, by write_settings(): the last step, as from there on a member needs the rest. Errors:
/// bad_input (a raftd.toml), failed, io.
Result<Secured> secure_cluster(FolderMaker& maker, const std::filesystem::path& cluster_folder,
                               const conf::ClusterSpec& spec, const Terms& terms);
Result<void> write_settings(FolderMaker& maker, const Secured& secured);
/// For a member that is to join, whose folder `own` exists already.
Result<void> secure_member(FolderMaker& maker, const Authorities& by, const std::filesystem::path& own,
                           const conf::ClusterSpec& spec, const conf::MemberSpec& member);

struct FoundCertificate {
    std::string file;
    Result<CertificateFacts> facts;
    bool key_exposed = false;  // others than this user may read its key
    std::string fault = {};    // why nobody takes it, though it can be read; empty: they do
};
/// In these folders, without the copies of authorities.
std::vector<FoundCertificate> certificates_in(const std::vector<std::filesystem::path>& folders);
/// The command that puts another one in its place.
std::string advice_for(const FoundCertificate& found);
/// The folders of a cluster in which there may be some: NODE/tls of members here.
std::vector<std::filesystem::path> member_tls_folders(const std::filesystem::path& cluster_folder,
                                                      const conf::ClusterSpec& spec);
/// And before them tls/authority, tls, and those of users that are still here.
std::vector<std::filesystem::path> tls_folders(const std::filesystem::path& cluster_folder,
                                               const conf::ClusterSpec& spec);
/// Who may use the gates of a cluster by a token; none if the file isn't there. Errors: bad_input, io.
Result<conf::Tokens> load_tokens(const std::filesystem::path& cluster_folder);
Result<void> save_tokens(const std::filesystem::path& cluster_folder, const conf::Tokens& tokens);

/// Removes all that is made here from a folder, and then the folder if it is empty.
void remove_certificates(const std::filesystem::path& folder);

}  // namespace raftd::cli
