"""The program that clients.py describes, for the librdkafka in the first argument. The Python code of its time does not run any more, so this calls it directly."""

import ctypes
import sys
from ctypes import c_int, c_int64, c_size_t, c_void_p

PRODUCER, CONSUMER = 0, 1
COPY, ANY_PARTITION = 2, -1


class Handle(c_void_p):
    """ctypes would turn a plain pointer into a number."""


class Message(ctypes.Structure):
    _fields_ = (("error", c_int), ("topic", c_void_p), ("partition", c_int), ("value", c_void_p), ("length", c_size_t), ("key", c_void_p), ("key_length", c_size_t),
                ("offset", c_int64))


def main(path: str, address: str, name: str, count: str, codecs: str) -> None:
    library = ctypes.CDLL(path)
    for function in (library.rd_kafka_conf_new, library.rd_kafka_new, library.rd_kafka_topic_new, library.rd_kafka_topic_partition_list_new):
        function.restype = Handle
    library.rd_kafka_consumer_poll.restype = ctypes.POINTER(Message)

    def client(kind: int, settings: dict[str, str]) -> Handle:
        conf, error = library.rd_kafka_conf_new(), ctypes.create_string_buffer(500)
        for key, value in {"bootstrap.servers": address, "client.id": name, **settings}.items():
            assert library.rd_kafka_conf_set(conf, key.encode(), value.encode(), error, c_size_t(500)) == 0, error.value
        return library.rd_kafka_new(kind, conf, error, c_size_t(500))

    for codec in codecs.split(","):
        producer = client(PRODUCER, {"compression.codec": codec})
        topic = library.rd_kafka_topic_new(producer, name.encode(), None)
        for number in range(3):
            value = f"{codec}{number}".encode() * 20
            assert library.rd_kafka_produce(topic, ANY_PARTITION, COPY, value, c_size_t(len(value)), None, c_size_t(0), None) == 0
        while library.rd_kafka_outq_len(producer):
            library.rd_kafka_poll(producer, 10)

    consumer = client(CONSUMER, {"group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": "false"})
    topics = library.rd_kafka_topic_partition_list_new(1)
    library.rd_kafka_topic_partition_list_add(topics, name.encode(), ANY_PARTITION)
    assert library.rd_kafka_subscribe(consumer, topics) == 0
    for _ in range(int(count)):
        message = library.rd_kafka_consumer_poll(consumer, 60_000).contents
        print(message.offset, ctypes.string_at(message.value, message.length).decode())
    assert library.rd_kafka_commit(consumer, None, 0) == 0
    library.rd_kafka_consumer_close(consumer)


if __name__ == "__main__":
    main(*sys.argv[1:])
