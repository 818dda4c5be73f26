// What the C checks share.

#include <highwater.h>
#include <stdio.h>
#include <stdlib.h>

#define EXPECT(value, expected)                                                                    \
    do {                                                                                           \
        long long found = (value);                                                                 \
        if (found != (long long)(expected)) {                                                      \
            fprintf(stderr, "line %d: %s is %lld, not %s (%s)\n", __LINE__, #value, found,         \
                    #expected, hw_last_error());                                                   \
            exit(1);                                                                               \
        }                                                                                          \
    } while (0)

static inline hw_producer *ready_producer(const char *properties, const char *topic) {
    hw_producer *producer;
    const hw_delivery *deliveries;
    size_t count;
    int32_t partitions;
    hw_status status;
    EXPECT(hw_producer_new(properties, &producer), HW_OK);
    while ((status = hw_producer_partitions(producer, topic, &partitions)) == HW_NOT_READY) {
        EXPECT(hw_producer_poll(producer, 10, &deliveries, &count), HW_OK);
    }
    EXPECT(status, HW_OK);
    return producer;
}

// The result of the only outstanding record.
static inline hw_delivery await_delivery(hw_producer *producer, uint32_t wait_ms) {
    const hw_delivery *deliveries;
    size_t count = 0;
    while (count == 0) {
        EXPECT(hw_producer_poll(producer, wait_ms, &deliveries, &count), HW_OK);
    }
    EXPECT(count, 1);
    return deliveries[0];
}
