// The terminal that a live view is drawn on.
#pragma once

#include <termios.h>

#include <cstddef>

#include "base/instant.h"

namespace raftd::cli {

/// Of the terminal that standard output leads to; 0: it is none.
size_t terminal_columns();

/// While it lives, the terminal has a screen of its own, as editors have it, and gives keys at once, without
/// showing them. What stood there before comes back at the end.
class AlternateScreen {
public:
    AlternateScreen();
    ~AlternateScreen();
    AlternateScreen(const AlternateScreen&) = delete;
    AlternateScreen& operator=(const AlternateScreen&) = delete;
    /// Waits that long; false once `q` was pressed or an interrupt came.
    bool sleep_until_quit(Duration duration) const;

private:
    bool has_keyboard_ = false;  // standard input is a terminal, too
    termios saved_termios_{};
};

}  // namespace raftd::cli
