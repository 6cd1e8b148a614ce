#include "io/asio/tls.h"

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

// A buffer that held more than this is let go of when it is empty: connections are many, and mostly idle.
constexpr size_t kKeptBytes = 4u << 10;
// A record without data, such as one that changes keys, costs as much as many with data and brings nothing:
// this many are free, each further one only after this much data.
constexpr uint64_t kEmptyRecordsFree = 16, kBytesAnEmptyRecord = 1u << 20;

/// Bytes in order, taken from the front.
class Pipe {
public:
    ByteView view() const { return ByteView(bytes_).subspan(taken_); }
    size_t held() const { return bytes_.capacity(); }
    void add(ByteView more) { bytes_.insert(bytes_.end(), more.begin(), more.end()); }
    void take(size_t count) {
        taken_ += count;
        // While more is added before all is taken, it must not grow by what has gone already.
        if (taken_ * 2 < bytes_.size()) return;
        bytes_.erase(bytes_.begin(), bytes_.begin() + static_cast<std::ptrdiff_t>(taken_));
        taken_ = 0;
        if (bytes_.empty() && bytes_.capacity() > kKeptBytes) bytes_ = {};
    }
    void release_if_empty() {
        if (bytes_.empty() && bytes_.capacity() > kKeptBytes) bytes_.shrink_to_fit();
    }

private:
    std::vector<std::byte> bytes_;
    size_t taken_ = 0;
};

/// Finds the lengths of unencrypted handshake messages before OpenSSL sees them. OpenSSL allocates up to
/// 128 KiB as soon as a peer announces a ClientHello of that size, and has no setting to lower this limit.
class HelloSizeCheck {
public:
    /// Scans the next received bytes. Returns false if they announce a message that is too large.
    bool accepts(ByteView bytes) {
        for (const std::byte byte : bytes) {
            if (record_left_ == 0) {
                if (record_header_bytes_++ == 0) is_handshake_ = byte == std::byte{SSL3_RT_HANDSHAKE};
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
    static_cast<Pipe*>(BIO_get_data(bio))->add(as_bytes({bytes, static_cast<size_t>(count)}));
    return count;
}

int read_pipe(BIO* bio, char* into, int room) {
    BIO_clear_retry_flags(bio);
    auto& pipe = *static_cast<Pipe*>(BIO_get_data(bio));
    const size_t count = std::min(pipe.view().size(), static_cast<size_t>(room));
    if (count == 0) {
        BIO_set_retry_read(bio);
        return -1;
    }
    std::memcpy(into, pipe.view().data(), count);
    pipe.take(count);
    return static_cast<int>(count);
}

long control_pipe(BIO*, int what, long, void*) { return what == BIO_CTRL_FLUSH ? 1 : 0; }

BIO* bio_over(Pipe& pipe) {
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
bool is_about_certificates(int alert) { return (alert >= 42 && alert <= 49) || alert == 116; }

}  // namespace

bool begins_as_tls(ByteView bytes) {
    const auto first = static_cast<uint8_t>(bytes[0]);
    return (first == 21 || first == 22) && (bytes.size() == 1 || static_cast<uint8_t>(bytes[1]) == 3);
}

struct TlsSession::Parts {
    std::shared_ptr<const TlsKeys> keys;
    SslPointer ssl;
    TlsOther other;
    Pipe in, out;
    HelloSizeCheck hello_size;
    bool heard = false;  // anything at all
    uint64_t owed = 0;   // bytes of data, for records that had none
    bool shaken = false;
    Fault fault = Fault::none;
    Reason expiry = Reason::none;
    std::string why;

    void shake();
    void failed(int result);
    /// Also to who has said all: it may still listen.
    bool may_speak() const { return fault == Fault::none || fault == Fault::finished; }
    void end(Fault what, std::string reason) {
        fault = what;
        why = std::move(reason);
    }
};

TlsSession::TlsSession(std::shared_ptr<const TlsKeys> keys, Role role) : parts_(std::make_unique<Parts>()) {
    Parts& parts = *parts_;
    parts.keys = std::move(keys);
    const auto& held = *parts.keys->parts_;
    parts.other.cluster = held.self.cluster;
    const bool clients = role == Role::accepts_clients || role == Role::accepts_visitors;
    parts.other.member = !clients;
    SSL_CTX* context = clients ? held.clients.get() : held.members.get();
    parts.ssl.reset(SSL_new(context));
    CHECK(parts.ssl != nullptr);
    SSL_set_app_data(parts.ssl.get(), &parts.other);
    if (role == Role::accepts_visitors)  // one that is shown has to be right all the same
        SSL_set_verify(parts.ssl.get(), SSL_VERIFY_PEER, SSL_get_verify_callback(parts.ssl.get()));
    SSL_set_bio(parts.ssl.get(), bio_over(parts.in), bio_over(parts.out));
    role == Role::dials ? SSL_set_connect_state(parts.ssl.get()) : SSL_set_accept_state(parts.ssl.get());
    if (role == Role::dials) parts.shake();
}
TlsSession::~TlsSession() = default;

void TlsSession::present(const ServerCertificate& certificate) {
    SSL_CTX* source = certificate.parts_->context.get();
    STACK_OF(X509)* intermediates = nullptr;
    SSL_CTX_get0_chain_certs(source, &intermediates);
    SSL_certs_clear(parts_->ssl.get());  // OpenSSL would otherwise keep one certificate for each key type
    CHECK_EQ(SSL_use_cert_and_key(parts_->ssl.get(), SSL_CTX_get0_certificate(source),
                                  SSL_CTX_get0_privatekey(source), intermediates, 1),
             1);
}

void TlsSession::received(ByteView sealed) {
    if (sealed.empty()) return;
    if (!std::exchange(parts_->heard, true) && !begins_as_tls(sealed))
        return parts_->end(Fault::no_tls, "doesn't speak TLS");
    if (!parts_->shaken && !parts_->hello_size.accepts(sealed))
        return parts_->end(Fault::broken, "the TLS hello message exceeds 8 KiB");
    parts_->in.add(sealed);
    if (!parts_->shaken && parts_->fault == Fault::none) parts_->shake();
}

void TlsSession::Parts::shake() {
    ERR_clear_error();
    const int result = SSL_do_handshake(ssl.get());
    if (result == 1)
        shaken = true;
    else
        failed(result);
}

/// Sorts out why a call didn't do what it was to do; that it waits for the network is no fault.
void TlsSession::Parts::failed(int result) {
    const int error = SSL_get_error(ssl.get(), result);
    if (error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE) return;
    if (error == SSL_ERROR_ZERO_RETURN) return end(Fault::finished, "the other end closed the connection");
    const unsigned long first = ERR_peek_error();
    const int reason = ERR_GET_REASON(first), alert = reason - SSL_AD_REASON_OFFSET;
    const char* text = ERR_reason_error_string(first);
    const std::string said = text == nullptr ? "TLS failed" : text;
    if (other.is_expired) expiry = Reason::peer_certificate_expired;
    if (alert == SSL_AD_CERTIFICATE_EXPIRED) expiry = Reason::certificate_expired;
    if (!other.refused.empty()) return end(Fault::untrusted, other.refused);
    if (reason == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE)
        return end(Fault::untrusted, "shows no certificate");
    if (is_about_certificates(alert))
        return end(Fault::refused, "refuses the certificate of this end: " + said);
    end(Fault::broken, said);
}

size_t TlsSession::read(MutableBytes into) {
    size_t all = 0;
    while (parts_->shaken && parts_->fault == Fault::none && all < into.size()) {
        size_t count = 0;
        ERR_clear_error();
        const int result = SSL_read_ex(parts_->ssl.get(), into.data() + all, into.size() - all, &count);
        if (result == 1) {
            all += count;
            parts_->owed -= std::min<uint64_t>(parts_->owed, count);
            continue;
        }
        parts_->failed(result);
        if (parts_->fault != Fault::none || parts_->in.view().empty()) break;
        parts_->owed += kBytesAnEmptyRecord;
        if (parts_->owed > kEmptyRecordsFree * kBytesAnEmptyRecord)
            parts_->end(Fault::broken, "changes its keys without end");
    }
    return all;
}

void TlsSession::write(ByteView plain) {
    CHECK(parts_->shaken);
    if (plain.empty() || !parts_->may_speak()) return;
    ERR_clear_error();
    size_t count = 0;
    const int result = SSL_write_ex(parts_->ssl.get(), plain.data(), plain.size(), &count);
    if (result != 1) parts_->failed(result);
}

void TlsSession::finish() {
    ERR_clear_error();
    const bool said = (SSL_get_shutdown(parts_->ssl.get()) & SSL_SENT_SHUTDOWN) != 0;
    if (parts_->shaken && parts_->may_speak() && !said) SSL_shutdown(parts_->ssl.get());
}

ByteView TlsSession::to_send() const { return parts_->out.view(); }
void TlsSession::sent(size_t bytes) { parts_->out.take(bytes); }
size_t TlsSession::held_bytes() const { return parts_->in.held() + parts_->out.held(); }
void TlsSession::release_empty_buffers() {
    parts_->in.release_if_empty();
    parts_->out.release_if_empty();
}
bool TlsSession::shaken() const { return parts_->shaken; }
bool TlsSession::trusted_by(const TlsKeys& keys) const {
    if (&keys == parts_->keys.get()) return !expired();  // the handshake has checked the rest
    X509* shown = parts_->shaken ? SSL_get0_peer_certificate(parts_->ssl.get()) : nullptr;
    if (shown == nullptr) return true;
    const auto& held = *keys.parts_;
    SSL_CTX* context = parts_->other.member ? held.members.get() : held.clients.get();
    std::unique_ptr<X509_STORE_CTX, void (*)(X509_STORE_CTX*)> chain(X509_STORE_CTX_new(),
                                                                     X509_STORE_CTX_free);
    CHECK(chain != nullptr);
    return X509_STORE_CTX_init(chain.get(), SSL_CTX_get_cert_store(context), shown, nullptr) == 1 &&
           X509_verify_cert(chain.get()) == 1;
}
bool TlsSession::expired() const { return ::time(nullptr) >= parts_->other.ends_s; }
int64_t TlsSession::ends_s() const { return parts_->other.ends_s; }
const Certified& TlsSession::other() const { return parts_->other.certified; }
TlsSession::Fault TlsSession::fault() const { return parts_->fault; }
const std::string& TlsSession::why() const { return parts_->why; }
Reason TlsSession::expiry_reason() const { return parts_->expiry; }

}  // namespace raftd::io::asio
