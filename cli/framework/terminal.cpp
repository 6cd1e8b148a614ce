#include "cli/framework/terminal.h"

#include <poll.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "cli/framework/command.h"
#include "cli/framework/deadline.h"

namespace raftd::cli {

size_t terminal_columns() {
    if (::isatty(STDOUT_FILENO) != 1) return 0;
    winsize size{};
    return ::ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col != 0 ? size.ws_col : 80;
}

AlternateScreen::AlternateScreen() {
    has_keyboard_ = ::isatty(STDIN_FILENO) == 1 && ::tcgetattr(STDIN_FILENO, &saved_termios_) == 0;
    termios raw_mode = saved_termios_;
    raw_mode.c_lflag &= ~static_cast<tcflag_t>(ICANON | ECHO);
    raw_mode.c_cc[VSUSP] = _POSIX_VDISABLE;  // Ctrl-Z would leave the shell with a hidden cursor
    if (has_keyboard_) ::tcsetattr(STDIN_FILENO, TCSANOW, &raw_mode);

    write_terminal_control("\x1b[?1049h\x1b[?25l");
}

AlternateScreen::~AlternateScreen() {
    write_terminal_control("\x1b[?25h\x1b[?1049l");
    if (has_keyboard_) ::tcsetattr(STDIN_FILENO, TCSAFLUSH, &saved_termios_);
}

bool AlternateScreen::sleep_until_quit(Duration duration) const {
    if (!has_keyboard_) return cli::sleep_interruptibly(duration);

    for (const Deadline deadline(duration); !is_interrupted() && !deadline.has_expired();) {
        pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {interrupt_fd(), POLLIN, 0}};
        if (::poll(fds, 2, deadline.remaining_ms()) <= 0 || fds[0].revents == 0) continue;
        char key = 0;
        if (::read(STDIN_FILENO, &key, 1) != 1 || key == 'q' || key == 'Q') return false;
    }
    return !is_interrupted();
}

}  // namespace raftd::cli
