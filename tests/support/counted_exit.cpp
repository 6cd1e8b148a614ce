// A member that can't go on ends by _exit(), which loses what gcov has counted. The coverage build links this
// in between (cmake/e2e.cmake).
extern "C" {

void __gcov_dump();
[[noreturn]] void __real__exit(int code);

[[noreturn]] void __wrap__exit(int code) {
    __gcov_dump();
    __real__exit(code);
}
}
