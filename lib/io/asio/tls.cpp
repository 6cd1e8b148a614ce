#include "io/asio/tls.h"

#include <malloc.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

#include <algorithm>
#include <cstring>
#include <ctime>
#include <vector>

#include "base/check.h"
#include "io/asio/tls_keys.h"

namespace raftd::io::asio {
namespace {

// Empty buffers above this capacity are freed, because there are many connections and most are idle.
constexpr size_t kKeptBufferBytes = 4u << 10;
// Records without data, such as key updates, are expensive and could be used for denial of service. A peer
// may send kEmptyRecordsFree of them, plus one for each kBytesPerEmptyRecord of data.
constexpr uint64_t kEmptyRecordsFree = 16, kBytesPerEmptyRecord = 1u << 20;
// A normal handshake needs about 60 KiB and a few more for each certificate. A crafted one can take over 300 KiB.
constexpr int64_t kHandshakeBytesMax = 192 << 10;

/// What OpenSSL has allocated on this thread, minus what it has freed.
thread_local int64_t openssl_bytes = 0;

/// Includes the allocator's header, because a parsed message can consist of thousands of tiny blocks.
int64_t block_bytes(void* block) {
    return block == nullptr ? 0 : static_cast<int64_t>(::malloc_usable_size(block) + sizeof(size_t));
}

void* counted_realloc(void* old_block, size_t bytes, const char*, int) {
    const int64_t old_bytes = block_bytes(old_block);
    void* block = ::realloc(old_block, bytes);
    const bool has_failed = block == nullptr && bytes > 0;
    if (!has_failed) openssl_bytes += block_bytes(block) - old_bytes;
    return block;
}

void* counted_malloc(size_t bytes, const char* file, int line) { return counted_realloc(nullptr, bytes, file, line); }

void counted_free(void* block, const char*, int) {
    openssl_bytes -= block_bytes(block);
    ::free(block);
}

/// A FIFO byte buffer.
class Pipe {
public:
    ByteView view() const { return ByteView(bytes_).subspan(consumed_); }
    size_t capacity() const { return bytes_.capacity(); }
    void append(ByteView data) { bytes_.insert(bytes_.end(), data.begin(), data.end()); }
    void consume(size_t count) {
        consumed_ += count;
        // Compact the buffer so that it stays bounded even if it is never fully drained.
        if (consumed_ * 2 < bytes_.size()) return;
        bytes_.erase(bytes_.begin(), bytes_.begin() + static_cast<std::ptrdiff_t>(consumed_));
        consumed_ = 0;
    }
    void release_if_empty(size_t kept_bytes) {
        if (bytes_.empty() && bytes_.capacity() > kept_bytes) bytes_.shrink_to_fit();
    }

private:
    std::vector<std::byte> bytes_;
    size_t consumed_ = 0;
};

/// Finds the lengths of unencrypted handshake messages before OpenSSL sees them. OpenSSL allocates up to
/// 128 KiB as soon as a peer announces a ClientHello of that size, and has no setting to lower this limit.
class HelloSizeCheck {
public:
    /// Scans the next received bytes. Returns false if they announce a message that is too large.
    bool accepts(ByteView bytes) {
        for (const std::byte byte : bytes) {
            if (record_left_ == 0) {
                if (record_header_bytes_ == 0) is_handshake_ = byte == std::byte{SSL3_RT_HANDSHAKE};
                ++record_header_bytes_;
                record_header_ = record_header_ << 8 | std::to_integer<uint32_t>(byte);
                record_header_bytes_ %= SSL3_RT_HEADER_LENGTH;
                if (record_header_bytes_ == 0) record_left_ = record_header_ & 0xffff;
                continue;
            }

            --record_left_;
            if (is_handshake_ && !accepts_message_byte(byte)) return false;
        }
        return true;
    }

private:
    static constexpr uint32_t kMessageBytesMax = 8u << 10;

    bool accepts_message_byte(std::byte byte) {
        if (message_left_ > 0) {
            --message_left_;
            return true;
        }
        message_header_ = message_header_ << 8 | std::to_integer<uint32_t>(byte);
        message_header_bytes_ = (message_header_bytes_ + 1) % SSL3_HM_HEADER_LENGTH;
        if (message_header_bytes_ == 0) message_left_ = message_header_ & 0xffffff;
        return message_left_ <= kMessageBytesMax;
    }

    // A message and its header may span several records.
    uint32_t record_header_ = 0, record_header_bytes_ = 0, record_left_ = 0;
    uint32_t message_header_ = 0, message_header_bytes_ = 0, message_left_ = 0;
    bool is_handshake_ = false;
};

int write_pipe(BIO* bio, const char* bytes, int count) {
    static_cast<Pipe*>(BIO_get_data(bio))->append(as_bytes({bytes, static_cast<size_t>(count)}));
    return count;
}

int read_pipe(BIO* bio, char* into, int capacity) {
    BIO_clear_retry_flags(bio);
    auto& pipe = *static_cast<Pipe*>(BIO_get_data(bio));
    const size_t count = std::min(pipe.view().size(), static_cast<size_t>(capacity));
    if (count == 0) {
        BIO_set_retry_read(bio);
        return -1;
    }

    std::memcpy(into, pipe.view().data(), count);
    pipe.consume(count);
    return static_cast<int>(count);
}

long control_pipe(BIO*, int command, long, void*) { return command == BIO_CTRL_FLUSH ? 1 : 0; }

BIO* make_bio(Pipe& pipe) {
    static BIO_METHOD* const kMethod = [] {
        BIO_METHOD* method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "pipe");
        BIO_meth_set_write(method, write_pipe);
        BIO_meth_set_read(method, read_pipe);
        BIO_meth_set_ctrl(method, control_pipe);
        return method;
    }();

    BIO* bio = BIO_new(kMethod);
    CHECK(bio != nullptr);
    BIO_set_data(bio, &pipe);
    BIO_set_init(bio, 1);
    return bio;
}

/// Alerts about certificates: 42 (bad) to 49 (access denied), and 116 (none was shown).
bool is_certificate_alert(int alert) { return (alert >= 42 && alert <= 49) || alert == 116; }

}  // namespace

Result<void> measure_tls_memory() {
    if (CRYPTO_set_mem_functions(counted_malloc, counted_realloc, counted_free) == 1) return {};
    return error(Errc::bad_input, "cannot limit the memory for TLS, because a preloaded library already uses OpenSSL",
                 "check LD_PRELOAD and /etc/ld.so.preload");
}

bool is_tls_record_start(ByteView bytes) {
    const auto first = static_cast<uint8_t>(bytes[0]);
    return (first == 21 || first == 22) && (bytes.size() == 1 || static_cast<uint8_t>(bytes[1]) == 3);
}

struct TlsSession::Impl {
    std::shared_ptr<const TlsKeys> keys;
    SslPointer ssl;  // null after a failed handshake
    TlsPeer peer;
    Pipe in, out;
    HelloSizeCheck hello_size;
    bool has_received = false;       // any byte has arrived
    uint64_t empty_record_debt = 0;  // data bytes owed for records without data
    bool is_established = false;
    Failure failure = Failure::none;
    Reason expiry = Reason::none;
    std::string failure_message;
    int64_t state_bytes = 0;

    /// Calls an OpenSSL function with an empty error queue, and adds the memory that it keeps to `state_bytes`.
    auto call(auto function, auto... arguments) {
        ERR_clear_error();
        const int64_t bytes_before = openssl_bytes;
        const auto result = function(arguments...);
        state_bytes += openssl_bytes - bytes_before;
        return result;
    }
    void continue_handshake();
    void handle_ssl_error(int result);
    /// Writing is still allowed after close_notify, because the peer may continue to read.
    bool can_write() const { return failure == Failure::none || failure == Failure::peer_closed; }
    void set_failure(Failure kind, std::string message) {
        failure = kind;
        failure_message = std::move(message);
        if (is_established) return;
        ssl.reset();  // the connection may stay open until the peer has read the alert
        state_bytes = 0;
    }
};

TlsSession::TlsSession(std::shared_ptr<const TlsKeys> keys, Role role, std::string host) {
    impl_ = std::make_unique<Impl>();
    Impl& impl = *impl_;
    impl.keys = std::move(keys);

    const auto& key_data = impl.keys->impl();
    impl.peer.cluster = key_data.principal.cluster;
    impl.peer.access = key_data.access ? &*key_data.access : nullptr;
    const bool connects = role == Role::connects || role == Role::connects_as_member;
    if (connects) impl.peer.host = std::move(host);
    const bool is_client_port = role == Role::accepts_clients || role == Role::accepts_http_clients;
    impl.peer.is_member = !is_client_port;

    SSL_CTX* context = is_client_port ? key_data.clients.get() : key_data.members.get();
    impl.ssl.reset(impl.call(SSL_new, context));
    CHECK(impl.ssl != nullptr);
    SSL_set_app_data(impl.ssl.get(), &impl.peer);
    if (role == Role::accepts_http_clients)  // a certificate is optional, but must be valid
        SSL_set_verify(impl.ssl.get(), SSL_VERIFY_PEER, SSL_get_verify_callback(impl.ssl.get()));
    SSL_set_bio(impl.ssl.get(), make_bio(impl.in), make_bio(impl.out));

    if (role == Role::connects_as_member && !key_data.access) name_cluster(impl.ssl.get(), key_data.principal.cluster);
    if (connects) {
        SSL_set_connect_state(impl.ssl.get());
        impl.continue_handshake();
    } else {
        SSL_set_accept_state(impl.ssl.get());
    }
}
TlsSession::~TlsSession() = default;

void TlsSession::set_certificate(const ServerCertificate& certificate) {
    SSL_CTX* source = certificate.impl_->context.get();
    STACK_OF(X509)* intermediates = nullptr;
    SSL_CTX_get0_chain_certs(source, &intermediates);
    SSL_certs_clear(impl_->ssl.get());  // OpenSSL would otherwise keep one certificate for each key type
    CHECK_EQ(SSL_use_cert_and_key(impl_->ssl.get(), SSL_CTX_get0_certificate(source), SSL_CTX_get0_privatekey(source),
                                  intermediates, 1),
             1);
}

void TlsSession::set_revocation_check(RevocationCheck is_revoked) { impl_->peer.is_revoked = std::move(is_revoked); }

void TlsSession::offer_replaced_keys(const ReplacedKeys& keys) { impl_->peer.replaced_keys = &keys; }

void TlsSession::feed(ByteView ciphertext) {
    if (ciphertext.empty()) return;
    const bool is_first_input = !impl_->has_received;
    impl_->has_received = true;

    if (is_first_input && !is_tls_record_start(ciphertext))
        return impl_->set_failure(Failure::no_tls, "does not use TLS");
    if (!impl_->is_established && !impl_->hello_size.accepts(ciphertext))
        return impl_->set_failure(Failure::protocol, "the TLS hello message exceeds 8 KiB");

    impl_->in.append(ciphertext);
    if (!impl_->is_established && impl_->failure == Failure::none) impl_->continue_handshake();
}

void TlsSession::pause_at_costly_hello() { impl_->peer.pauses_at_costly_hello = true; }
bool TlsSession::is_paused() const { return impl_->ssl != nullptr && SSL_want_client_hello_cb(impl_->ssl.get()); }
void TlsSession::resume() { impl_->continue_handshake(); }

void TlsSession::Impl::continue_handshake() {
    const int result = call(SSL_do_handshake, ssl.get());
    if (result != 1) handle_ssl_error(result);
    if (state_bytes > kHandshakeBytesMax)
        set_failure(Failure::protocol, "the TLS hello and certificate chain need more than 192 KiB of memory");
    is_established = result == 1 && failure == Failure::none;
    in.release_if_empty(0);  // OpenSSL has its own copy of a partial record, and the peer may never send the rest
}

/// Records the failure of an OpenSSL call, unless the call only needs more network I/O.
void TlsSession::Impl::handle_ssl_error(int result) {
    const int error = SSL_get_error(ssl.get(), result);
    if (error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE || error == SSL_ERROR_WANT_CLIENT_HELLO_CB)
        return;
    if (error == SSL_ERROR_ZERO_RETURN) return set_failure(Failure::peer_closed, "connection closed by peer");

    const unsigned long first = ERR_peek_error();
    const int reason = ERR_GET_REASON(first), alert = reason - SSL_AD_REASON_OFFSET;
    const char* text = ERR_reason_error_string(first);
    const std::string description = text == nullptr ? "TLS failed" : text;
    if (peer.is_expired) expiry = Reason::peer_certificate_expired;
    if (alert == SSL_AD_CERTIFICATE_EXPIRED) expiry = Reason::certificate_expired;

    if (!peer.rejection.empty()) return set_failure(Failure::peer_untrusted, peer.rejection);
    if (reason == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE)
        return set_failure(Failure::peer_untrusted, "presented no certificate");
    if (is_certificate_alert(alert))
        return set_failure(Failure::certificate_rejected, "rejected our certificate: " + description);
    set_failure(Failure::protocol, description);
}

size_t TlsSession::read(MutableBytes into) {
    size_t total = 0;
    while (impl_->is_established && impl_->failure == Failure::none && total < into.size()) {
        size_t count = 0;
        const int result = impl_->call(SSL_read_ex, impl_->ssl.get(), into.data() + total, into.size() - total, &count);
        if (result == 1) {
            total += count;
            impl_->empty_record_debt -= std::min<uint64_t>(impl_->empty_record_debt, count);
            continue;
        }

        impl_->handle_ssl_error(result);
        if (impl_->failure != Failure::none || impl_->in.view().empty()) break;

        // OpenSSL has returned no data although input remains, so it has processed a record without data.
        impl_->empty_record_debt += kBytesPerEmptyRecord;
        if (impl_->empty_record_debt > kEmptyRecordsFree * kBytesPerEmptyRecord)
            impl_->set_failure(Failure::protocol, "sent too many TLS key updates");
    }
    return total;
}

void TlsSession::write(ByteView plaintext) {
    CHECK(impl_->is_established);
    if (plaintext.empty() || !impl_->can_write()) return;
    size_t count = 0;
    const int result = impl_->call(SSL_write_ex, impl_->ssl.get(), plaintext.data(), plaintext.size(), &count);
    if (result != 1) impl_->handle_ssl_error(result);
}

void TlsSession::shutdown() {
    if (!impl_->is_established || !impl_->can_write()) return;
    const bool is_shutdown_sent = (SSL_get_shutdown(impl_->ssl.get()) & SSL_SENT_SHUTDOWN) != 0;
    if (!is_shutdown_sent) impl_->call(SSL_shutdown, impl_->ssl.get());
}

ByteView TlsSession::pending_output() const { return impl_->out.view(); }
void TlsSession::consume_output(size_t bytes) { impl_->out.consume(bytes); }
size_t TlsSession::buffer_bytes() const { return impl_->in.capacity() + impl_->out.capacity(); }
size_t TlsSession::state_bytes() const { return static_cast<size_t>(std::max<int64_t>(impl_->state_bytes, 0)); }
void TlsSession::release_empty_buffers() {
    // During a handshake, OpenSSL's own buffers take nearly all of the memory that a connection may use.
    const size_t kept_bytes = impl_->is_established ? kKeptBufferBytes : 0;
    impl_->in.release_if_empty(kept_bytes);
    impl_->out.release_if_empty(kept_bytes);
}
bool TlsSession::is_established() const { return impl_->is_established; }
bool TlsSession::is_trusted_by(const TlsKeys& keys) const {
    // The handshake has checked the rest. The keys of a replaced cluster never change.
    if (impl_->peer.uses_replaced_keys || keys.has_same_trust(*impl_->keys)) return !is_peer_expired();

    X509* certificate = impl_->is_established ? SSL_get0_peer_certificate(impl_->ssl.get()) : nullptr;
    if (certificate == nullptr) return true;

    const auto& key_data = keys.impl();
    SSL_CTX* context = impl_->peer.is_member ? key_data.members.get() : key_data.clients.get();
    const ChainCheck chain = make_chain_check(context, certificate, SSL_get_peer_cert_chain(impl_->ssl.get()));
    if (X509_verify_cert(chain.get()) != 1) return false;

    TlsPeer current = impl_->peer;
    current.access = key_data.access ? &*key_data.access : nullptr;
    return identify_peer(certificate, current).empty() && current.principal == impl_->peer.principal;
}
bool TlsSession::is_peer_expired() const { return ::time(nullptr) >= impl_->peer.validity.expiry_s; }
const Validity& TlsSession::peer_validity() const { return impl_->peer.validity; }
const Principal& TlsSession::peer() const { return impl_->peer.principal; }
std::optional<ClusterId> TlsSession::requested_cluster() const { return impl_->peer.requested_cluster; }
TlsSession::Failure TlsSession::failure() const { return impl_->failure; }
const std::string& TlsSession::failure_message() const { return impl_->failure_message; }
Reason TlsSession::expiry_reason() const { return impl_->expiry; }

}  // namespace raftd::io::asio
