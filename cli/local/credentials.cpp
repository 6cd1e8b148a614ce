#include "cli/local/credentials.h"

#include <filesystem>

#include "base/format.h"
#include "io/asio/file_watcher.h"

namespace raftd::cli {
namespace {

std::shared_ptr<const io::asio::TlsKeys> loaded_tls_keys;
/// The files from which `loaded_tls_keys` is reloaded.
struct WatchedFiles {
    io::asio::TlsFiles files;
    io::asio::FileWatcher watcher;
    bool has_failed = false;  // the last reload
};
std::optional<WatchedFiles> watched;

struct CredentialsSource {
    std::string dir, origin;
};

CredentialsSource find_credentials(const Context& context, const std::string& cluster_dir) {
    if (!context.credentials.empty()) return {context.credentials, "--credentials"};
    if (const char* dir = nonempty_env("RAFTCTL_CREDENTIALS")) return {dir, "$RAFTCTL_CREDENTIALS"};
    const std::string default_dir = cluster_dir + "/tls";
    std::error_code ec;
    if (cluster_dir.empty() || !std::filesystem::exists(io::asio::client_tls_files(default_dir).certificate, ec))
        return {};
    return {default_dir, default_dir};
}

}  // namespace

const std::shared_ptr<const io::asio::TlsKeys>& current_credentials() {
    if (loaded_tls_keys == nullptr || !(watched->watcher.poll_changed() || watched->has_failed)) return loaded_tls_keys;

    // Keep the old keys if the new files cannot be loaded, and try again at the next call.
    auto renewed = io::asio::TlsKeys::reload_client(watched->files, *loaded_tls_keys);
    watched->has_failed = !renewed;
    if (renewed) loaded_tls_keys = std::move(*renewed);
    return loaded_tls_keys;
}

bool has_explicit_credentials(const Context& context) { return !find_credentials(context, "").dir.empty(); }

Result<std::string> load_credentials(const Context& context, const std::string& cluster_dir) {
    const CredentialsSource source = find_credentials(context, cluster_dir);
    loaded_tls_keys.reset();
    if (source.dir.empty()) return std::string();

    const io::asio::TlsFiles files = io::asio::client_tls_files(source.dir);
    watched = WatchedFiles{files, io::asio::FileWatcher(files.paths())};

    auto loaded = io::asio::TlsKeys::load(files);
    if (!loaded) {
        Error failure = loaded.error();
        failure.message = source.origin + ": " + failure.message;
        if (files.access) return failure;
        failure.hint = source.dir == source.origin
                           ? "run raftctl tls init to repair it"
                           : "to issue a new certificate, run this on the machine with the cluster's CA: "
                             "raftctl tls client NAME --permissions append+read";
        return failure;
    }

    loaded_tls_keys = std::move(*loaded);
    const Principal& self = loaded_tls_keys->principal();
    print_verbose(context,
                  fmt::format("certificate found via {}: {}", source.origin, files.access ? self.name : uri_of(self)));
    return source.dir;
}

}  // namespace raftd::cli
