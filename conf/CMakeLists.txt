raftd_add_library(raftd_conf PCH raftd_fmt_pch
    SOURCES
        edit.cpp
        gateway.cpp
        load.cpp
        parse.cpp
        reload.cpp
        settings_table.cpp
        tokens.cpp
        units.cpp
    LINK raftd_base fmt::fmt PkgConfig::TOML OpenSSL::Crypto)
