raftd_add_unit_tests(view ci
    SOURCES
        diagnosis_test.cpp
        events_test.cpp
        key_field_test.cpp
        location_test.cpp
        metrics_test.cpp
        record_decoder_test.cpp
        records_test.cpp
        top_test.cpp
    LINK raftd_view)
