// Writes ten records in place, one at a time, and prints their offsets.
//
//     cc produce.c $(pkg-config --cflags --libs highwater) -o produce
//     ./produce bootstrap.servers=127.0.0.1:9092 ticks

#include <highwater.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static hw_status send_and_wait(hw_producer *producer, const char *topic, const char *text) {
    const hw_delivery *deliveries;
    size_t count = 0, size = strlen(text);
    uint8_t *value;

    // A positive status asks for a poll: the topic is being looked up, or the buffer is full.
    hw_status status;
    while ((status = hw_producer_claim(producer, topic, 0, NULL, size, &value)) > 0) {
        hw_producer_poll(producer, 0, &deliveries, &count);
    }
    if (status != HW_OK) {
        fprintf(stderr, "%s\n", hw_last_error());
        return status;
    }
    memcpy(value, text, size);
    status = hw_producer_commit(producer, NULL);

    // With a wait of 0 this spins.
    while (status == HW_OK && count == 0) {
        status = hw_producer_poll(producer, 0, &deliveries, &count);
    }
    if (status != HW_OK || deliveries[0].status != HW_OK) {
        fprintf(stderr, "%s\n", status != HW_OK ? hw_last_error() : deliveries[0].error);
        return status != HW_OK ? status : deliveries[0].status;
    }
    printf("offset %" PRId64 "\n", deliveries[0].offset);
    return HW_OK;
}

int main(int argc, char **argv) {
    if (argc != 3) {
        fprintf(stderr, "usage: produce PROPERTIES TOPIC\n");
        return 2;
    }
    hw_producer *producer;
    if (hw_producer_new(argv[1], &producer) != HW_OK) {
        fprintf(stderr, "%s\n", hw_last_error());
        return 1;
    }

    hw_status status = HW_OK;
    for (int number = 0; number < 10 && status == HW_OK; number++) {
        char text[32];
        snprintf(text, sizeof text, "tick %d", number);
        status = send_and_wait(producer, argv[2], text);
    }
    hw_producer_free(producer);
    return status != HW_OK;
}
