raftd_add_library(raftd_state PCH raftd_fmt_pch
    SOURCES
        archive_bounds.cpp
        cleaning.cpp
        cleaning_plan.cpp
        clock_history.cpp
        cluster_config.cpp
        command.cpp
        deleted_topics.cpp
        evicted_producers.cpp
        gateway_registry.cpp
        later_entries.cpp
        position_marks.cpp
        producer_registry.cpp
        retention.cpp
        setting_texts.cpp
        state.cpp
        state_format.cpp
        state_loader.cpp
        state_owners.cpp
        state_restore.cpp
        store.cpp
        topic_floor.cpp
        topic_retention.cpp
        topic_table.cpp
        trim_rules.cpp
    LINK raftd_proto fmt::fmt)
