// Prints what 500 records of 1 KiB cost after a warm-up, one in flight: counts PROPERTIES TOPIC.
//
// The library's calls of the C library reach the functions below, which count them.

#define _GNU_SOURCE
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>

#include "check.h"

enum { RECORDS = 500, VALUE_BYTES = 1024 };

static struct counts {
    long allocations, sends, copies;
} counts;

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);

void *malloc(size_t size) {
    counts.allocations++;
    return __libc_malloc(size);
}

void *calloc(size_t count, size_t size) {
    counts.allocations++;
    return __libc_calloc(count, size);
}

void *realloc(void *old, size_t size) {
    counts.allocations++;
    return __libc_realloc(old, size);
}

ssize_t send(int socket, const void *bytes, size_t size, int flags) {
    counts.sends++;
    return sendto(socket, bytes, size, flags, NULL, 0);
}

// Only a copy of the value's bytes counts.
void *memcpy(void *to, const void *from, size_t size) {
    for (size_t at = 0; size >= VALUE_BYTES && at + VALUE_BYTES <= size; at++) {
        const char *start = (const char *)from + at;
        if (memcmp(start, "<<<<", 4) == 0 && memcmp(start + VALUE_BYTES - 4, ">>>>", 4) == 0) {
            counts.copies++;
        }
    }
    return memmove(to, from, size);
}

static void send_records(hw_producer *producer, const char *topic) {
    for (int number = 0; number < RECORDS; number++) {
        uint8_t *value;
        EXPECT(hw_producer_claim(producer, topic, 0, NULL, VALUE_BYTES, &value), HW_OK);
        memset(value, '<', 4);
        memset(value + VALUE_BYTES - 4, '>', 4);
        EXPECT(hw_producer_commit(producer, NULL), HW_OK);
        EXPECT(await_delivery(producer, 0).status, HW_OK);
    }
}

static long sleeps(void) {
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return usage.ru_nvcsw;
}

int main(int argc, char **argv) {
    EXPECT(argc, 3);
    hw_producer *producer = ready_producer(argv[1], argv[2]);
    send_records(producer, argv[2]);
    struct counts before = counts;
    long sleeps_before = sleeps();

    send_records(producer, argv[2]);
    struct counts after = counts;
    printf("{\"records\": %d, \"warm-up allocations\": %ld, \"allocations\": %ld, \"sends\": %ld, "
           "\"copies\": %ld, \"sleeps\": %ld}\n",
           RECORDS, before.allocations, after.allocations - before.allocations,
           after.sends - before.sends, after.copies - before.copies, sleeps() - sleeps_before);
    hw_producer_free(producer);
}
