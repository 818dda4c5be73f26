// Prints partition 0 of a topic, from its beginning to its end.
//
//     cmake -B build && cmake --build build
//     build/consume bootstrap.servers=127.0.0.1:9092 ticks

#include <highwater.h>

#include <iostream>
#include <memory>
#include <span>
#include <stdexcept>
#include <string_view>

static void check(hw_status status) {
    if (status < 0) {
        throw std::runtime_error(hw_last_error());
    }
}

static void print_partition(const char *properties, const char *topic) {
    hw_consumer *consumer;
    check(hw_consumer_new(properties, &consumer));
    std::unique_ptr<hw_consumer, decltype(&hw_consumer_free)> owner(consumer, hw_consumer_free);
    check(hw_consumer_assign(consumer, topic, 0, HW_OFFSET_BEGINNING));

    for (bool reached_end = false; !reached_end;) {
        const hw_message *messages;
        size_t count;
        check(hw_consumer_poll(consumer, 100, &messages, &count));
        for (const hw_message &message : std::span(messages, count)) {
            std::string_view value(reinterpret_cast<const char *>(message.value.data), message.value.size);
            std::cout << message.offset << ' ' << value << '\n';
        }

        // A service would log this and go on, because the consumer retries.
        check(hw_consumer_trouble(consumer));
        check(hw_consumer_reached_end(consumer, &reached_end));
    }
}

int main(int argc, char **argv) {
    if (argc != 3) {
        std::cerr << "usage: consume PROPERTIES TOPIC\n";
        return 2;
    }
    try {
        print_partition(argv[1], argv[2]);
    } catch (const std::exception &error) {
        std::cerr << error.what() << '\n';
        return 1;
    }
}
