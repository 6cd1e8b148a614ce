#include "io/asio/server_connection.h"

#include <algorithm>
#include <array>
#include <utility>

namespace raftd::io::asio {
namespace {

constexpr size_t kKeptOutputBytes = 4u << 10;  // buffer capacity kept after a larger response
constexpr size_t kTlsRecordBytes = 16u << 10;  // maximum payload of a TLS record

/// Sends `parts` without copying or blocking, and returns the number of bytes that the socket accepted.
size_t send_parts(StreamSocket& socket, std::initializer_list<std::string_view> parts) {
    std::array<iovec, 3> iovecs{};
    size_t count = 0;
    for (const std::string_view part : parts) iovecs.at(count++) = {const_cast<char*>(part.data()), part.size()};
    return static_cast<size_t>(std::max<ssize_t>(socket.send({iovecs.data(), count}), 0));
}

}  // namespace

bool ServerConnection::has_peer_closed(bool includes_half_close) {
    if (includes_half_close && tls && tls->failure() == TlsSession::Failure::peer_closed) return true;
    return socket.has_peer_closed(includes_half_close);
}

void ServerConnection::write_parts(std::initializer_list<std::string_view> parts) {
    size_t sent_bytes = is_flushed() && !tls ? send_parts(socket, parts) : 0;
    for (const std::string_view part : parts) {
        const size_t skipped = std::min(sent_bytes, part.size());
        output += part.substr(skipped);
        sent_bytes -= skipped;
    }
}

void ServerConnection::decrypt(std::string_view ciphertext) {
    tls->feed(as_bytes(ciphertext));
    std::array<std::byte, kTlsRecordBytes> plaintext;
    while (const size_t count = tls->read(plaintext)) feed(as_text(ByteView(plaintext).first(count)));
    tls->release_empty_buffers();
}

std::string_view ServerConnection::pending_output() {
    const std::string_view plaintext = std::string_view(output).substr(output_offset);
    if (!tls) return plaintext;

    if (tls->pending_output().empty() && tls->is_established() && !plaintext.empty()) {
        const std::string_view chunk = plaintext.substr(0, kTlsRecordBytes);
        tls->write(as_bytes(chunk));
        output_offset += chunk.size();
    }
    return as_text(tls->pending_output());
}

void ServerConnection::compact_output() {
    if (tls) tls->release_empty_buffers();

    // Waiting until half of the buffer is sent keeps the cost of moving the rest proportional to the bytes sent.
    if (output_offset * 2 < output.size()) return;
    output.erase(0, std::exchange(output_offset, 0));
    if (output.size() * 2 < output.capacity() && output.capacity() > kKeptOutputBytes) output.shrink_to_fit();
}

}  // namespace raftd::io::asio
