raftd_add_library(raftd_gateway PCH raftd_proto_pch
    SOURCES
        api/append_list.cpp
        api/openapi.cpp
        api/responses.cpp
        api/routes.cpp
        backend/append_queue.cpp
        backend/auth_config.cpp
        backend/cluster_poller.cpp
        backend/history.cpp
        backend/quotas.cpp
        backend/registration.cpp
        backend/signer.cpp
        backend/tail_fanout.cpp
        gateway.cpp
        http/append_handler.cpp
        http/append_list_handler.cpp
        http/atomic_append.cpp
        http/auth.cpp
        http/checkpoint_handler.cpp
        http/control_handler.cpp
        http/erase_handler.cpp
        http/fiber_handler.cpp
        http/headers.cpp
        http/middleware.cpp
        http/producer_handler.cpp
        http/read_handler.cpp
        http/read_query.cpp
        http/request_handler.cpp
        http/status_handler.cpp
        http/topic_selector.cpp
        http/upload_queue.cpp
        kafka/admin_requests.cpp
        kafka/backlog.cpp
        kafka/backlog_planner.cpp
        kafka/batch_compressor.cpp
        kafka/brokers.cpp
        kafka/codec.cpp
        kafka/compression.cpp
        kafka/connection.cpp
        kafka/coordinator.cpp
        kafka/exchange.cpp
        kafka/fetch_requests.cpp
        kafka/group.cpp
        kafka/group_requests.cpp
        kafka/listener.cpp
        kafka/messages.cpp
        kafka/produce_requests.cpp
        kafka/record_batch.cpp
        kafka/task.cpp
        kafka/topic_config.cpp
        kafka/topic_requests.cpp
        member_files.cpp
    LINK raftd_client raftd_view raftd_conf fmt::fmt raftd_sha256 PkgConfig::KAFKA_CODECS Snappy::snappy)
target_link_libraries(raftd_gateway PRIVATE Boost::context)

raftd_add_program(raftgate LINK raftd_gateway raftd_asio raftd_argument_parser)

# The dashboard's Content-Security-Policy allows only the inline script and style, identified by their hashes.
raftd_link_page(dashboard html)
raftd_char_array("${html}" chars)
raftd_csp_hash("${html}" script script_hash)
raftd_csp_hash("${html}" style style_hash)
file(CONFIGURE OUTPUT ${RAFTD_GENERATED_DIR}/gateway/page_html.h @ONLY CONTENT [[
// Generated from gateway/dashboard/. Do not edit.
#pragma once
namespace raftd::gateway {
inline constexpr char kPageScript[] = "@script_hash@", kPageStyle[] = "@style_hash@";
inline constexpr char kPageHtml[] = @chars@;
}  // namespace raftd::gateway
]])
