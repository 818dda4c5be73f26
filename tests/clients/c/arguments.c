// Wrong calls get their codes and store nothing, and a full record comes back: arguments PROPERTIES TOPIC.

#include <string.h>

#include "check.h"

static hw_bytes bytes(const char *text) {
    return (hw_bytes){(const uint8_t *)text, strlen(text)};
}

static void wrong_records(hw_producer *producer, const char *topic) {
    hw_header broken_name = {bytes("\xff"), bytes("")};
    const hw_record wrong[] = {
        {.value = {NULL, 1}},
        {.key = {(const uint8_t *)"", SIZE_MAX}},
        {.header_count = 1},
        {.headers = &broken_name, .header_count = 1},
        {.timestamp_ms = -5},
    };
    for (size_t at = 0; at < sizeof wrong / sizeof *wrong; at++) {
        EXPECT(hw_producer_send(producer, topic, 0, &wrong[at], NULL), HW_ERROR_ARGUMENT);
    }

    const hw_record record = {.value = bytes("v")};
    EXPECT(hw_producer_send(NULL, topic, 0, &record, NULL), HW_ERROR_ARGUMENT);
    EXPECT(hw_producer_send(producer, NULL, 0, &record, NULL), HW_ERROR_ARGUMENT);
    EXPECT(hw_producer_send(producer, "", 0, &record, NULL), HW_ERROR_ARGUMENT);
    EXPECT(hw_producer_send(producer, topic, 0, NULL, NULL), HW_ERROR_ARGUMENT);
    EXPECT(hw_producer_send(producer, topic, -2, &record, NULL), HW_ERROR_FATAL);
    EXPECT(hw_producer_expect_offset(producer, topic, 0, -1), HW_ERROR_ARGUMENT);
}

static void wrong_claims(hw_producer *producer, const char *topic) {
    const hw_record with_value = {.value = bytes("v")};
    const hw_delivery *deliveries;
    size_t count;
    uint8_t *value;
    EXPECT(hw_producer_claim(producer, topic, 0, NULL, SIZE_MAX, &value), HW_ERROR_ARGUMENT);
    EXPECT(hw_producer_claim(producer, topic, 0, NULL, 1, NULL), HW_ERROR_ARGUMENT);
    EXPECT(hw_producer_claim(producer, topic, 0, &with_value, 1, &value), HW_ERROR_ARGUMENT);
    EXPECT(hw_producer_commit(producer, NULL), HW_ERROR_STATE);

    EXPECT(hw_producer_claim(producer, topic, HW_ANY_PARTITION, NULL, 1, &value), HW_OK);
    EXPECT(hw_producer_poll(producer, 0, &deliveries, &count), HW_ERROR_STATE);
    EXPECT(hw_producer_claim(producer, topic, 0, NULL, 1, &value), HW_ERROR_STATE);
    EXPECT(hw_producer_abort(producer), HW_OK);
    EXPECT(hw_producer_abort(producer), HW_ERROR_STATE);
    EXPECT(hw_producer_poll(producer, 0, NULL, &count), HW_ERROR_ARGUMENT);
}

static void write_one(hw_producer *producer, const char *topic) {
    hw_header headers[] = {{bytes("first"), bytes("1")}, {bytes("null"), {NULL, 0}}};
    hw_record record = {.key = bytes(""), .headers = headers, .header_count = 2};
    uint64_t token = 9;
    EXPECT(hw_producer_send(producer, topic, HW_ANY_PARTITION, &record, &token), HW_OK);
    hw_delivery delivery = await_delivery(producer, 10);
    EXPECT(token, 0);
    EXPECT(delivery.status, HW_OK);
    EXPECT(delivery.offset, 0);

    EXPECT(hw_producer_expect_offset(producer, topic, 0, 0), HW_OK);
    EXPECT(hw_producer_send(producer, topic, 0, &record, NULL), HW_OK);
    delivery = await_delivery(producer, 10);
    EXPECT(delivery.status, HW_ERROR_OFFSET);
    EXPECT(strstr(delivery.error, topic) != NULL, true);
}

static void read_one(const char *properties, const char *topic) {
    hw_consumer *consumer;
    const hw_message *messages;
    size_t count = 0;
    int64_t position;
    EXPECT(hw_consumer_new(NULL, &consumer), HW_ERROR_ARGUMENT);
    EXPECT(hw_consumer_new(properties, &consumer), HW_OK);
    EXPECT(hw_consumer_assign(consumer, topic, -1, 0), HW_ERROR_ARGUMENT);
    EXPECT(hw_consumer_assign(consumer, topic, 0, -3), HW_ERROR_ARGUMENT);
    EXPECT(hw_consumer_assign_time(consumer, topic, 0, 1), HW_OK);
    EXPECT(hw_consumer_position(consumer, topic, 0, &position), HW_NOT_READY);

    while (count == 0) {
        EXPECT(hw_consumer_poll(consumer, 10, &messages, &count), HW_OK);
    }
    EXPECT(count, 1);
    EXPECT(strcmp(messages[0].topic, topic), 0);
    EXPECT(messages[0].key.data != NULL && messages[0].value.data == NULL, true);
    EXPECT(messages[0].header_count, 2);
    EXPECT(memcmp(messages[0].headers[1].name.data, "null", 4), 0);
    EXPECT(messages[0].headers[1].value.data == NULL, true);

    hw_status status;
    EXPECT(hw_consumer_assign(consumer, topic, 0, 1000), HW_OK);
    while ((status = hw_consumer_poll(consumer, 10, &messages, &count)) == HW_OK) {
    }
    EXPECT(status, HW_ERROR_OFFSET);
    hw_consumer_free(consumer);
}

int main(int argc, char **argv) {
    EXPECT(argc, 3);
    hw_producer *producer = ready_producer(argv[1], argv[2]);
    wrong_records(producer, argv[2]);
    wrong_claims(producer, argv[2]);
    write_one(producer, argv[2]);
    read_one(argv[1], argv[2]);

    // An open claim is freed with its producer.
    uint8_t *value;
    EXPECT(hw_producer_claim(producer, argv[2], 0, NULL, 100, &value), HW_OK);
    hw_producer_free(producer);
    hw_producer_free(NULL);
    hw_consumer_free(NULL);
}
