#include "gateway/member_files.h"

#include <sys/stat.h>

#include <cerrno>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "base/shell_quote.h"
#include "conf/address_file.h"
#include "conf/gateway.h"
#include "conf/load.h"

namespace raftd::gateway {
namespace fs = std::filesystem;
namespace {

/// Returns false if `path` exists and its mode cannot be changed as requested.
bool change_mode(const fs::path& path, mode_t removed, mode_t added) {
    struct stat status {};
    if (::stat(path.c_str(), &status) != 0) return true;
    const mode_t before = status.st_mode & ALLPERMS, after = (before & ~removed) | added;
    return before == after || ::chmod(path.c_str(), after) == 0;
}

}  // namespace

Result<void> share_files(const std::string& config) {
    TRY(settings, conf::load_node_settings(config));
    const fs::path member = conf::resolve_relative_to_file(config, ".");
    const fs::path cluster_file = conf::resolve_relative_to_file(config, settings.cluster);
    const fs::path cluster = cluster_file.parent_path();
    const fs::path tls = settings.tls.dir.empty() ? member / "tls" : fs::path(settings.tls.dir);

    // Protect the secrets first, because until now a parent directory may have been their only protection.
    for (const fs::path& secret : {fs::path(settings.data_dir), tls / "member.key", tls / layout::kReplacedTlsDir,
                                   cluster / "tls/client.key", cluster / "tls/authority"})
        if (!change_mode(secret, S_IRWXG | S_IRWXO, 0))
            return os_error(Errc::denied, fmt::format("cannot protect {} from the gateway", secret.string()), errno,
                            shell_join({"chmod", "go=", secret.string()}));

    // raftctl keeps the mode of a file that it replaces, so the gateway can also read later versions.
    for (const fs::path& directory : {cluster, cluster / "tls", member, tls}) change_mode(directory, S_IWGRP, S_IXGRP);
    change_mode(member, 0, S_IRGRP);  // the gateway locks the directory
    for (const fs::path& file :
         {fs::path(config), cluster_file, member / layout::kGatewaySettingsFile, member / layout::kAddressFile,
          tls / "gate.pem", tls / "gate.key", tls / "members-ca.pem", tls / "clients-ca.pem", tls / "tls.crt",
          tls / "tls.key", tls / "ca.crt"})
        change_mode(file, S_IWGRP, S_IRGRP);
    return {};
}

Result<std::string> load_signing_secret(const std::string& key_file, const std::string& reissue_command) {
    TRY(text, conf::read_text_file(key_file));
    std::string secret = conf::find_signing_secret(text);
    if (!secret.empty()) return secret;
    return error(Errc::bad_input, key_file + " has no signing secret, so callers could forge producer keys",
                 fmt::format("run {}, or set signing_secret_file in gateway.toml", reissue_command));
}

}  // namespace raftd::gateway
