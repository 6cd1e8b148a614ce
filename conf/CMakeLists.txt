raftd_add_library(raftd_conf PCH raftd_fmt_pch
    SOURCES
        edit.cpp
        gateway.cpp
        load.cpp
        member_address.cpp
        origin.cpp
        parse.cpp
        reload.cpp
        settings_table.cpp
        tokens.cpp
        units.cpp
    LINK raftd_base fmt::fmt tomlplusplus::tomlplusplus raftd_sha256)
target_compile_options(raftd_conf PRIVATE ${RAFTD_COLD_OPTIONS})

# This library is separate because it is compiled with less optimization. Programs link it last, so that the linker
# prefers the optimized copies of inline functions in the other libraries.
add_library(raftd_argument_parser STATIC argument_parser.cpp)
target_link_libraries(raftd_argument_parser PRIVATE raftd_flags Boost::headers CLI11::CLI11)
target_compile_options(raftd_argument_parser PRIVATE ${RAFTD_CLI11_OPTIONS})
