#include "sim/actors/cursor_workers.h"

#include <algorithm>

namespace raftd::sim {
namespace {

constexpr const char* kTicketCursor = "ticket";
constexpr Duration kWorkerPoll = milliseconds(50), kWorkerPauseMax = seconds(2), kWorkerTimeout = seconds(8);

}  // namespace

CursorWorkers::CursorWorkers(SimContext& context, const Cluster& cluster, uint32_t first_host, uint32_t count)
    : SimActor(context), cluster_(cluster), random_(context.kernel.random.next()) {
    for (uint32_t i = 0; i < count; ++i) {
        // With TLS, all workers but the last share a name, so that they still compete once one has claimed the cursor.
        const auto certificate = network_.certificates.find(first_host + i);
        if (certificate != network_.certificates.end() && i + 1 < count) certificate->second.name = "worker";

        workers_.emplace_back(kernel_, network_, first_host + i).client.restart(cluster.committed_addresses());
        kernel_.schedule_in(kWorkerPoll, actor_, 0, i);
    }
}

void CursorWorkers::fire(uint32_t, uint64_t worker_number) {
    Worker& worker = workers_[worker_number];
    Duration pause = kWorkerPoll;
    if (!worker.sent_at) {
        pb::Request read;
        read.mutable_cursors()->set_name(kTicketCursor);
        worker.client.send(worker.step == Step::read ? read : worker.move);
        worker.sent_at = kernel_.now();
    } else if (const std::optional<pb::Response> response = worker.client.take_response()) {
        worker.step = on_response(worker_number, *response);
        worker.sent_at.reset();
        if (worker.step != Step::obtain_precondition) pause = random_below(random_, kWorkerPauseMax);
    } else if (kernel_.now() >= *worker.sent_at + kWorkerTimeout) {
        worker.client.restart(cluster_.committed_addresses());  // and send the same request again
        worker.sent_at.reset();
    }
    kernel_.schedule_in(pause, actor_, 0, worker_number);
}

/// Checks `response` and returns the worker's next step.
CursorWorkers::Step CursorWorkers::on_response(uint64_t worker_number, const pb::Response& response) {
    Worker& worker = workers_[worker_number];
    if (worker.step == Step::read) return response.has_error() ? Step::read : plan_move(worker, response.retained());

    const pb::CursorChange& move = worker.move.change_cursor();
    if (response.error().has_precondition()) {
        *worker.move.mutable_precondition() = response.error().precondition();
        return Step::move;
    }

    if (response.has_error()) {
        // The winner's retry may fail only if another worker has moved the cursor on. plan_move() verifies that with
        // the next read.
        const bool has_moved = static_cast<Reason>(response.error().reason()) == Reason::cursor_moved;
        if (has_moved && worker.step == Step::repeat_move) worker.lsn_min = move.lsn() + 1;
        worker.is_locked_out |= static_cast<Reason>(response.error().reason()) == Reason::cursor_owned;
        return Step::read;
    }

    if (worker.is_locked_out) fail_run("worker {} moved a cursor that belongs to another client", worker_number);
    const uint64_t winner = winners_.try_emplace(move.expected_lsn(), worker_number).first->second;
    if (winner != worker_number)
        fail_run("workers {} and {} both moved the cursor away from LSN {}", winner, worker_number,
                 move.expected_lsn());
    coverage_.hit(CoveragePoint::cursor_swapped);
    worker.lsn_min = move.lsn();
    // Repeat the request once, as if this response had been lost.
    return worker.step == Step::move ? Step::repeat_move : Step::read;
}

CursorWorkers::Step CursorWorkers::plan_move(Worker& worker, const pb::RetentionInfo& log) {
    const uint64_t current = log.cursors().empty() ? 0 : log.cursors(0).lsn();
    if (current < worker.lsn_min)
        fail_run("the cursor is at LSN {}, but a compare-and-set showed that it had reached LSN {}", current,
                 worker.lsn_min);
    if (current > log.last_lsn()) return Step::read;

    worker.move.mutable_precondition()->Clear();
    pb::CursorChange& move = *worker.move.mutable_change_cursor();
    move.set_name(kTicketCursor);
    move.set_op(random_.chance(0.5) ? pb::CursorChange::SET : pb::CursorChange::ADVANCE);
    move.set_expected_lsn(current);
    move.set_lsn(std::max(current + 1, log.first_lsn()));
    return Step::obtain_precondition;
}

}  // namespace raftd::sim
