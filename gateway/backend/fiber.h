// A function with its own stack, which can wait in the middle of its work and let the event loop continue. The gateway
// uses fibers to call the blocking operations of client/ (design.md#coroutines). A fiber runs on the loop's thread, and
// only within resume(), so it needs no locks and leaves a simulated run deterministic.
//
// This file uses Boost.Context's functions for switching stacks instead of its class `fiber`. That class also switches
// in its constructor and destructor, where the sanitizers cannot be told. Read next: http/fiber_handler.h.
#pragma once

#include <boost/context/detail/fcontext.hpp>
#include <boost/context/protected_fixedsize_stack.hpp>
#include <exception>
#include <functional>
#include <utility>

// These functions are null unless the program contains the respective sanitizer.
extern "C" {
// NOLINTBEGIN(bugprone-reserved-identifier,readability-identifier-naming,readability-redundant-declaration)
[[gnu::weak]] void __sanitizer_start_switch_fiber(void** fake_stack, const void* bottom, size_t size);
[[gnu::weak]] void __sanitizer_finish_switch_fiber(void* fake_stack, const void** old_bottom, size_t* old_size);
[[gnu::weak]] void* __tsan_get_current_fiber();
[[gnu::weak]] void* __tsan_create_fiber(unsigned flags);
[[gnu::weak]] void __tsan_switch_to_fiber(void* fiber, unsigned flags);
[[gnu::weak]] void __tsan_destroy_fiber(void* fiber);
// NOLINTEND(bugprone-reserved-identifier,readability-identifier-naming,readability-redundant-declaration)
}

namespace raftd::gateway {

/// Runs one function on its own stack. The function must not call suspend() in a destructor or a `catch` block, and
/// must rethrow whatever it catches with `catch (...)`.
class Fiber {
public:
    /// An overflow reaches a guard page, and ends the process.
    static constexpr size_t kStackBytes = 128u << 10;

    /// The first resume() calls `body`.
    explicit Fiber(std::function<void()> body) : body_(std::move(body)) {}
    /// Unwinds the stack of a suspended function, so that its local variables release what they hold.
    ~Fiber() {
        is_unwinding_ = true;
        if (!is_finished_) enter();
        if (tsan_fiber_ != nullptr) __tsan_destroy_fiber(tsan_fiber_);
        Allocator().deallocate(stack_);
    }
    Fiber(const Fiber&) = delete;
    Fiber& operator=(const Fiber&) = delete;

    /// Runs the function until it calls suspend() or ends, and returns true if it has ended. Throws what it has thrown.
    bool resume() {
        if (!is_finished_) enter();
        if (exception_) std::rethrow_exception(std::exchange(exception_, nullptr));
        return is_finished_;
    }
    /// Returns from resume(). Only the function may call this.
    void suspend() {
        void* fake_stack = nullptr;
        begin_switch(&fake_stack, loop_bottom_, loop_bytes_);
        other_ = boost::context::detail::jump_fcontext(other_, nullptr).fctx;
        end_switch(fake_stack, &loop_bottom_, &loop_bytes_);
        if (is_unwinding_) throw Unwinding();
    }

private:
    using Allocator = boost::context::protected_fixedsize_stack;
    struct Unwinding {};

    static void begin_switch(void** fake_stack, const void* bottom, size_t bytes) {
        if (__sanitizer_start_switch_fiber != nullptr) __sanitizer_start_switch_fiber(fake_stack, bottom, bytes);
    }
    static void end_switch(void* fake_stack, const void** old_bottom, size_t* old_bytes) {
        if (__sanitizer_finish_switch_fiber != nullptr)
            __sanitizer_finish_switch_fiber(fake_stack, old_bottom, old_bytes);
    }

    const void* bottom() const { return static_cast<const char*>(stack_.sp) - stack_.size; }

    void enter() {
        void* const tsan_loop = tsan_fiber_ != nullptr ? __tsan_get_current_fiber() : nullptr;
        void* fake_stack = nullptr;
        if (tsan_fiber_ != nullptr) __tsan_switch_to_fiber(tsan_fiber_, 0);
        begin_switch(&fake_stack, bottom(), stack_.size);
        other_ = boost::context::detail::jump_fcontext(other_, this).fctx;
        end_switch(fake_stack, nullptr, nullptr);
        if (tsan_loop != nullptr) __tsan_switch_to_fiber(tsan_loop, 0);
    }

    /// Has no frame for the address sanitizer, because the last switch frees the memory of such frames.
    [[gnu::no_sanitize_address]] static void start(boost::context::detail::transfer_t from) {
        Fiber& fiber = *static_cast<Fiber*>(from.data);
        end_switch(nullptr, &fiber.loop_bottom_, &fiber.loop_bytes_);
        fiber.other_ = from.fctx;

        // An exception cannot leave its stack. The simulator throws one to end a process or to report a violation.
        try {
            if (!fiber.is_unwinding_) fiber.body_();
        } catch (...) {
            fiber.exception_ = std::current_exception();
        }

        fiber.is_finished_ = true;
        begin_switch(nullptr, fiber.loop_bottom_, fiber.loop_bytes_);
        boost::context::detail::jump_fcontext(fiber.other_, nullptr);
    }

    const std::function<void()> body_;
    boost::context::stack_context stack_ = Allocator(kStackBytes).allocate();
    /// Where the side that is not running continues: the function or the caller of resume().
    boost::context::detail::fcontext_t other_ = boost::context::detail::make_fcontext(stack_.sp, stack_.size, start);
    bool is_finished_ = false, is_unwinding_ = false;
    std::exception_ptr exception_;
    const void* loop_bottom_ = nullptr;  // with `loop_bytes_`, the stack of the caller of resume()
    size_t loop_bytes_ = 0;
    void* const tsan_fiber_ = __tsan_create_fiber != nullptr ? __tsan_create_fiber(0) : nullptr;
};

}  // namespace raftd::gateway
