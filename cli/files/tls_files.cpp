#include "cli/files/tls_files.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>

#include "cli/text/command.h"
#include "conf/edit.h"
#include "conf/gateway.h"
#include "conf/http_address.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr const char* kOfUser = "-tls";  // how the folder of a user's certificate ends
constexpr const char *kTls = "tls", *kAuthority = "authority";
constexpr const char *kMembersCa = "members-ca", *kClientsCa = "clients-ca", *kMember = "member",
                     *kClient = "client", *kGate = "gate";
constexpr const char *kTokens = "tokens", *kGatewayCopies = "gateways";
constexpr const char* kOwnName = "admin";  // of raftctl's certificate here

std::string text_or_empty(const fs::path& file) {
    auto text = conf::read_text(file.string());
    return text ? std::move(*text) : std::string();
}

KeyPair pair_in(const fs::path& folder, const std::string& name) {
    return {text_or_empty(folder / (name + ".pem")), text_or_empty(folder / (name + ".key"))};
}

/// Writes the key first: so a certificate without a key means that somebody keeps the key elsewhere, and a
/// key without a certificate means a crash. After a crash while the key was replaced, too, the two don't
/// match, which certify() repairs.
Result<void> write_pair(FolderMaker& maker, const fs::path& folder, const std::string& name,
                        const KeyPair& pair, Written& written) {
    TRY_VOID(maker.write(folder, name + ".key", pair.key));
    TRY_VOID(maker.write(folder, name + ".pem", pair.certificate));
    written.push_back((folder / (name + ".key")).string());
    written.push_back((folder / (name + ".pem")).string());
    return {};
}

/// tls/authority under its name for people, and held open: all machines trust what it signs.
struct AuthorityFolder {
    fs::path folder, held;
};

Result<KeyPair> load_authority(const AuthorityFolder& from, const std::string& name) {
    const KeyPair pair = pair_in(from.held, name);
    const std::string file = (from.folder / name).string();
    for (const auto& [text, suffix] : {std::pair{&pair.certificate, ".pem"}, std::pair{&pair.key, ".key"}})
        if (::access((from.held / (name + suffix)).c_str(), R_OK) != 0 && errno == EACCES)
            return error(Errc::denied, "can't sign: " + file + suffix + " isn't readable for this user",
                         "run the command as the owner of " + from.folder.string());
        else if (text->empty())
            return error(Errc::not_found, "can't sign: " + file + suffix + " is missing, or can't be read",
                         "put it back; if it is lost: rm -f " + shell_word(file) + ".* && raftctl tls init");
    TRY(facts, facts_of(pair.certificate));
    if (!facts.begun)
        return error(Errc::failed, "can't sign: " + file + ".pem isn't valid yet",
                     "this machine's clock is behind: set it, then give the same command again");
    if (facts.left_s <= 0)
        return error(Errc::failed, "can't sign: " + file + ".pem has expired",
                     "rm " + shell_word(file) + ".* && raftctl tls init makes a new one");
    return pair;
}

/// Only if nothing of it is left: an authority whose key is kept elsewhere isn't replaced.
Result<void> make_if_missing(FolderMaker& maker, const AuthorityFolder& in, const std::string& name,
                             const std::string& subject, Written& written) {
    std::error_code fault;
    if (fs::exists(in.held / (name + ".pem"), fault)) return {};
    TRY(made, make_authority(subject));
    Written by_held_name;
    TRY_VOID(write_pair(maker, in.held, name, made, by_held_name));
    for (const fs::path file : by_held_name) written.push_back((in.folder / file.filename()).string());
    return {};
}

/// The file may hold other authorities too, added by an operator who is changing from one to the next.
Result<void> write_copy(FolderMaker& maker, const fs::path& folder, const std::string& name,
                        const KeyPair& authority, Written& written) {
    const std::string file = name + ".pem";
    if (text_or_empty(folder / file).find(authority.certificate) != std::string::npos) return {};
    TRY_VOID(maker.write(folder, file, authority.certificate));
    written.push_back((folder / file).string());
    return {};
}

/// The text of a raftd.toml with the setting; nothing if it has one, or isn't there. The setting that let
/// others in without TLS is removed: it would apply again as soon as the certificates are gone.
Result<std::optional<std::string>> with_tls(const fs::path& own) {
    const std::string file = (own / "raftd.toml").string();
    std::error_code fault;
    if (!fs::exists(file, fault)) return std::optional<std::string>();
    TRY(settings, conf::load_node_settings(file));
    if (!settings.tls.folder.empty()) return std::optional<std::string>();
    TRY(text, conf::read_text(file));
    TRY(edited, conf::edit_node_toml(text, {"tls", "folder", kTls}));
    const std::string closed = conf::NodeSettings().listen_exposure;
    if (settings.listen_exposure == closed) return std::optional(std::move(edited));
    TRY(closed_again, conf::edit_node_toml(edited, {"listen", "exposure", closed}));
    return std::optional(std::move(closed_again));
}

std::vector<std::pair<conf::MemberSpec, fs::path>> members_here(const fs::path& cluster_folder,
                                                                const conf::ClusterSpec& spec) {
    std::vector<std::pair<conf::MemberSpec, fs::path>> here;
    std::error_code fault;
    for (const conf::MemberSpec& member : spec.members)
        if (member.id != NodeId{} && !member.data.empty() &&
            fs::is_directory(cluster_folder / member.data, fault) &&
            may_name(cluster_folder, cluster_folder / member.data))
            here.emplace_back(member, (cluster_folder / member.data).lexically_normal());
    return here;
}

fs::path gate_copy_directory(const fs::path& cluster_folder, const std::string& member) {
    return cluster_folder / kTls / kGatewayCopies / member;
}

}  // namespace

std::optional<Holder> gate_in(const fs::path& folder) {
    const auto facts = facts_of(text_or_empty(folder / (std::string(kGate) + ".pem")));
    const auto who = facts ? parse_certified(facts->uri) : std::nullopt;
    if (!who) return std::nullopt;
    return Holder{folder, *who, who->name, facts->hosts};
}

Holder gate_holder(const fs::path& cluster_folder, const fs::path& folder, const conf::ClusterSpec& spec,
                   const conf::MemberSpec& member) {
    std::optional<Holder> earlier = gate_in(folder);
    if (!earlier) earlier = gate_in(gate_copy_directory(cluster_folder, member.name));
    Holder gate{folder,
                {spec.id, NodeId{}, kRightsOfGate, member.name},
                member.name,
                {"localhost", "127.0.0.1", "::1"}};
    if (earlier) gate = {folder, earlier->who, earlier->name, earlier->hosts};
    gate.who.cluster = spec.id;  // a restored cluster has a new ID
    auto address = conf::parse_host_port(member.http);
    if (!earlier && (!address || conf::is_wildcard_host(address->host)))
        address = conf::parse_host_port(member.client);
    const bool is_needed =
        address && !conf::is_wildcard_host(address->host) && !(earlier && conf::is_loopback(member.http));
    if (is_needed && std::ranges::find(gate.hosts, address->host) == gate.hosts.end())
        gate.hosts.insert(earlier ? gate.hosts.end() : gate.hosts.begin(), address->host);
    return gate;
}

Result<void> save_gateway_certificate(FolderMaker& maker, const fs::path& cluster_folder,
                                      const Holder& gate) {
    const fs::path directory = gate_copy_directory(cluster_folder, gate.name);
    TRY_VOID(maker.make_folder(directory.parent_path()));
    TRY_VOID(maker.make_folder(directory));
    return maker.write(directory, std::string(kGate) + ".pem", pair_in(gate.folder, kGate).certificate);
}

Result<conf::Tokens> load_tokens(const fs::path& cluster_folder) {
    const std::string file = (cluster_folder / kTls / kTokens).string();
    auto text = conf::read_text(file);
    if (!text && text.error().code == Errc::not_found) return conf::Tokens();
    if (!text) return text.error();
    auto tokens = conf::parse_tokens(*text);
    if (!tokens)
        return wrap_error(tokens.error(), Errc::bad_input, file + ": " + tokens.error().what,
                          "correct or remove that line");
    return tokens;
}

Result<void> save_tokens(const fs::path& cluster_folder, const conf::Tokens& tokens) {
    FolderMaker maker;
    TRY_VOID(maker.write(cluster_folder / kTls, kTokens, conf::render_tokens(tokens)));
    maker.keep();
    return {};
}

Signing signing_of(const fs::path& cluster_folder, const conf::ClusterSpec& spec) {
    std::error_code fault;
    if (fs::exists(cluster_folder / kTls / kAuthority, fault)) return Signing::here;
    // It is made after the authorities, so the folder isn't half made.
    bool signed_somewhere = fs::exists(cluster_folder / kTls / (std::string(kClient) + ".pem"), fault);
    for (const fs::path& folder : member_tls_folders(cluster_folder, spec))
        signed_somewhere |= fs::exists(folder / (std::string(kMember) + ".pem"), fault);
    return signed_somewhere ? Signing::elsewhere : Signing::nowhere;
}

Error signs_elsewhere(const fs::path& cluster_folder, const std::string& way_out) {
    return error(Errc::conflict,
                 "certificates of this cluster are signed on another machine: " +
                     (cluster_folder / kTls).string() + " has no authority; nothing was changed",
                 way_out);
}

Result<Authorities> load_authorities(const fs::path& cluster_folder, const std::string& cluster) {
    TRY(held, HeldFolder::open(cluster_folder / kTls, kAuthority, false));
    const AuthorityFolder from{cluster_folder / kTls / kAuthority, held.path()};
    TRY(members, load_authority(from, kMembersCa));
    TRY(clients, load_authority(from, kClientsCa));
    return Authorities{cluster, std::move(members), std::move(clients), cluster_folder};
}

Result<Authorities> signer_of(const fs::path& cluster_folder, const conf::ClusterSpec& spec,
                              const std::string& way_out) {
    switch (signing_of(cluster_folder, spec)) {
        case Signing::here: return load_authorities(cluster_folder, spec.name);
        case Signing::elsewhere: return signs_elsewhere(cluster_folder, way_out);
        case Signing::nowhere: break;
    }
    return error(Errc::not_found, spec.name + " has no certificates", "raftctl tls init");
}

Holder own_holder(const fs::path& cluster_folder, const conf::ClusterSpec& spec) {
    return {cluster_folder / kTls, {spec.id, {}, Rights::all(), kOwnName}, kOwnName};
}
Holder member_holder(const fs::path& own, const conf::ClusterSpec& spec, const conf::MemberSpec& member) {
    Holder holder{own / kTls, {spec.id, member.id}, member.name};
    // One that takes the place of another has its id in cluster.toml only when it has caught up.
    const auto settings = conf::load_node_settings((own / "raftd.toml").string());
    const fs::path data = settings ? fs::path(settings->data_dir) : own / "data";
    const auto identity = snapshot::parse_identity(text_or_empty(data / "identity.toml"));
    // That file may be somebody else's, who must not become another member by it.
    const bool free = identity && std::ranges::none_of(spec.members, [&](const conf::MemberSpec& other) {
                          return other.id == identity->id && other.name != member.name;
                      });
    if (free && identity->cluster_id == spec.id && identity->name == member.name)
        holder.who.member = identity->id;
    return holder;
}

Result<void> check_new(const std::string& into) {
    std::error_code fault;
    if (fs::exists(into, fault))
        return error(Errc::conflict, into + " exists already", "--into DIR names another folder");
    return check_place((fs::absolute(into).lexically_normal() / "").parent_path().parent_path());
}

Result<void> certify(FolderMaker& maker, const Authorities& by, const Holder& holder, const Terms& terms,
                     Written& written) {
    const bool member = holder.who.member != NodeId{};
    const std::string name = member ? kMember : holder.hosts.empty() ? kClient : kGate;
    TRY_VOID(maker.make_folder(holder.folder));
    TRY_VOID(write_copy(maker, holder.folder, kMembersCa, by.members, written));
    TRY_VOID(write_copy(maker, holder.folder, kClientsCa, by.clients, written));  // it signs gates, too
    const KeyPair& signer = member ? by.members : by.clients;
    const KeyPair old = pair_in(holder.folder, name);
    const bool trusted = check_issued(old, signer.certificate, holder.who).has_value();
    const std::string secret = name == kGate ? conf::make_signing_secret_line(by.clients.key) : std::string();
    if (!terms.replace && trusted && old.key.ends_with(secret)) return {};
    // A renewal keeps the key. So a program that reads the two files meanwhile finds a pair that fits, and so
    // does a start after a crash. Against a stolen key only a new authority helps, and that gets new keys.
    TRY(made, issue(signer, holder.who, subject_of(by.cluster, name, holder.name), terms.days, holder.hosts,
                    trusted ? old.key : ""));
    made.key += secret;
    return write_pair(maker, holder.folder, name, made, written);
}

Result<void> certify_gateway(FolderMaker& maker, const Authorities& by, const fs::path& folder,
                             const conf::ClusterSpec& spec, const conf::MemberSpec& member, Terms terms,
                             Written& written) {
    const std::optional<Holder> present = gate_in(folder);
    if (!conf::has_gateway(member) && !present) return {};
    const Holder gate = gate_holder(by.cluster_folder, folder, spec, member);
    terms.replace |= present && present->hosts != gate.hosts;
    return certify(maker, by, gate, terms, written);
}

Result<Secured> secure_cluster(FolderMaker& maker, const fs::path& cluster_folder,
                               const conf::ClusterSpec& spec, const Terms& terms) {
    Secured done;
    const auto members = members_here(cluster_folder, spec);
    for (const auto& [member, own] : members) {
        TRY(text, with_tls(own));
        if (text) done.settings.emplace_back(own, std::move(*text));
    }
    const fs::path tls = cluster_folder / kTls;
    TRY_VOID(maker.make_folder(tls));
    TRY(held, maker.make_own_folder(tls, kAuthority));
    const AuthorityFolder authority{tls / kAuthority, held};
    for (const auto& [name, signs] : {std::pair{kMembersCa, "members"}, std::pair{kClientsCa, "clients"}})
        TRY_VOID(
            make_if_missing(maker, authority, name, subject_of(spec.name, signs, kAuthority), done.written));
    TRY(by, load_authorities(cluster_folder, spec.name));
    // Where certificates are in use, copies of a new authority replace those of an old one, for good: it has
    // to outlast a failure as well.
    if (done.settings.size() < members.size()) maker.keep();
    TRY_VOID(certify(maker, by, own_holder(cluster_folder, spec), terms, done.written));
    for (const auto& [member, own] : members) {
        const std::string trusted = text_or_empty(own / kTls / (std::string(kMembersCa) + ".pem"));
        done.new_trust |= !trusted.empty() && trusted.find(by.members.certificate) == std::string::npos;
        TRY_VOID(certify(maker, by, member_holder(own, spec, member), terms, done.written));
        TRY_VOID(certify_gateway(maker, by, own / kTls, spec, member, terms, done.written));
    }
    return done;
}

Result<void> write_settings(FolderMaker& maker, const Secured& secured) {
    for (const auto& [own, text] : secured.settings) TRY_VOID(maker.write(own, "raftd.toml", text));
    return {};
}

Result<void> secure_member(FolderMaker& maker, const Authorities& by, const fs::path& own,
                           const conf::ClusterSpec& spec, const conf::MemberSpec& member) {
    Secured done;
    TRY(text, with_tls(own));
    if (text) done.settings.emplace_back(own, std::move(*text));
    TRY_VOID(certify(maker, by, member_holder(own, spec, member), {}, done.written));
    TRY_VOID(certify_gateway(maker, by, own / kTls, spec, member, {}, done.written));
    return write_settings(maker, done);
}

std::vector<fs::path> member_tls_folders(const fs::path& cluster_folder, const conf::ClusterSpec& spec) {
    std::vector<fs::path> folders;
    for (const auto& [member, own] : members_here(cluster_folder, spec)) folders.push_back(own / kTls);
    return folders;
}

std::vector<fs::path> tls_folders(const fs::path& cluster_folder, const conf::ClusterSpec& spec) {
    std::vector<fs::path> folders{cluster_folder / kTls / kAuthority, cluster_folder / kTls}, users;
    std::error_code fault;
    for (const auto& entry : fs::directory_iterator(cluster_folder, fault)) {
        if (!entry.path().filename().string().ends_with(kOfUser)) continue;
        const auto facts = facts_of(text_or_empty(entry.path() / (std::string(kClient) + ".pem")));
        auto who = facts ? parse_certified(facts->uri) : std::nullopt;
        if (const auto gate = gate_in(entry.path())) who = gate->who;
        if (who && who->cluster == spec.id) users.push_back(entry.path());
    }
    std::sort(users.begin(), users.end());
    folders.insert(folders.end(), users.begin(), users.end());
    for (fs::path& folder : member_tls_folders(cluster_folder, spec)) folders.push_back(std::move(folder));
    return folders;
}

std::vector<FoundCertificate> certificates_in(const std::vector<fs::path>& folders) {
    std::vector<FoundCertificate> found;
    std::string members_ca, clients_ca;  // empty: they are signed on another machine
    if (!folders.empty() && folders.front().filename() == kAuthority) {
        members_ca = text_or_empty(folders.front() / (std::string(kMembersCa) + ".pem"));
        clients_ca = text_or_empty(folders.front() / (std::string(kClientsCa) + ".pem"));
    }
    auto fault_of = [&](const KeyPair& pair, const CertificateFacts& facts) -> std::string {
        if (auto fits = check_pair(pair); !fits) return fits.error().what;
        const auto who = parse_certified(facts.uri);
        if (!who || facts.left_s <= 0) return {};
        const std::string& authority = who->member != NodeId{} ? members_ca : clients_ca;
        return authority.empty() || check_issued(pair, authority, *who)
                   ? ""
                   : "another authority than the cluster's present one has signed it";
    };
    auto look = [&](const fs::path& folder, const std::string& name) {
        const fs::path file = folder / (name + ".pem"), key = folder / (name + ".key");
        std::error_code fault;
        if (!fs::exists(file, fault)) return;
        auto text = conf::read_text(file.string());
        struct stat mode {};
        const mode_t forbidden =
            name == kGate ? 037 : 077;  // the gateway's own user reads it through the group
        const bool exposed = ::stat(key.c_str(), &mode) == 0 && (mode.st_mode & forbidden) != 0;
        found.push_back({file.string(), text ? facts_of(*text) : text.error(), exposed});
        if (const KeyPair pair = pair_in(folder, name); found.back().facts && !pair.key.empty())
            found.back().fault = fault_of(pair, *found.back().facts);
    };
    for (const fs::path& folder : folders) {
        const bool signs = folder.filename() == kAuthority;  // elsewhere those are copies
        for (const char* name : {signs ? kMembersCa : kClient, signs ? kClientsCa : kMember})
            look(folder, name);
        look(folder, kGate);
    }
    return found;
}

std::string advice_for(const FoundCertificate& found) {
    const fs::path folder = fs::path(found.file).parent_path();
    const auto who = found.facts ? parse_certified(found.facts->uri) : std::nullopt;
    if (who && !found.facts->hosts.empty() && folder.filename().string().ends_with(kOfUser)) {
        std::string hosts;
        for (const std::string& host : found.facts->hosts) hosts += " --host " + host;
        return "rm -r " + shell_word(folder.string()) + " && raftctl tls gate " + who->name + hosts +
               " --into " + shell_word(folder.string());
    }
    if (who && folder.filename().string().ends_with(kOfUser))
        return "rm -r " + shell_word(folder.string()) + " && raftctl tls client " + who->name + " --rights " +
               text_of(who->rights);
    if (folder.filename() != kAuthority) return "raftctl tls renew";
    return "rm " + shell_word(found.file.substr(0, found.file.rfind('.'))) + ".* && raftctl tls init";
}

void remove_certificates(const fs::path& folder) {
    const auto held = HeldFolder::open(folder.parent_path(), folder.filename().c_str(), false);
    if (!held) return;
    for (const char* name : {kMembersCa, kClientsCa, kClient, kMember, kGate})
        for (const char* suffix : {".pem", ".key"}) remove_file(held->path() / (std::string(name) + suffix));
    remove_file(held->path() / kTokens);
    remove_tree(folder / kGatewayCopies);
    remove_file(folder);
}

}  // namespace raftd::cli
