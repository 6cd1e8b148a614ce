#include "io/asio/http_connection.h"

#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <initializer_list>
#include <utility>

namespace raftd::io::asio {
namespace {

constexpr size_t kKeptOutputBytes = 4u << 10;  // of a connection that sent more once
constexpr size_t kRecordBytes = 16u << 10;     // the most that one record of TLS carries

std::string chunk_head(size_t bytes) {
    char text[24];
    return {text, static_cast<size_t>(std::snprintf(text, sizeof text, "%zx\r\n", bytes))};
}

/// How much of it the socket takes at once, without a copy of its own.
size_t send_parts(int socket, std::initializer_list<std::string_view> parts) {
    std::array<iovec, 3> pieces{};
    size_t count = 0;
    for (const std::string_view part : parts)
        pieces.at(count++) = {const_cast<char*>(part.data()), part.size()};
    msghdr message{};
    message.msg_iov = pieces.data();
    message.msg_iovlen = count;
    return static_cast<size_t>(
        std::max<ssize_t>(::sendmsg(socket, &message, MSG_DONTWAIT | MSG_NOSIGNAL), 0));
}

}  // namespace

void HttpConnection::put(std::string_view piece) {
    const std::string head = chunks ? chunk_head(piece.size()) : std::string();
    const std::string_view end = chunks ? "\r\n" : "";
    size_t gone = all_sent() && !tls ? send_parts(socket.native_handle(), {head, piece, end}) : 0;
    for (const std::string_view part : {std::string_view(head), piece, end}) {
        const size_t skipped = std::min(gone, part.size());
        output += part.substr(skipped);
        gone -= skipped;
    }
}

void HttpConnection::unseal(std::string_view sealed) {
    tls->received(as_bytes(sealed));
    std::array<std::byte, kRecordBytes> plain;
    while (const size_t count = tls->read(plain)) reader.put(as_text(ByteView(plain).first(count)));
    tls->release_empty_buffers();
}

void HttpConnection::set_abortive(bool is_on) {
    if (std::exchange(is_abortive, is_on) == is_on) return;
    const ::linger option{is_on, 0};
    ::setsockopt(socket.native_handle(), SOL_SOCKET, SO_LINGER, &option, sizeof option);
}

std::string_view HttpConnection::to_send() {
    const std::string_view plain = std::string_view(output).substr(sent);
    if (!tls) return plain;
    if (tls->to_send().empty() && tls->shaken() && !plain.empty()) {
        const std::string_view piece = plain.substr(0, kRecordBytes);
        tls->write(as_bytes(piece));
        sent += piece.size();
    }
    return as_text(tls->to_send());
}

void HttpConnection::drop_sent() {
    if (tls) tls->release_empty_buffers();
    if (sent * 2 < output.size()) return;
    output.erase(0, std::exchange(sent, 0));
    if (output.size() * 2 < output.capacity() && output.capacity() > kKeptOutputBytes) output.shrink_to_fit();
}

}  // namespace raftd::io::asio
