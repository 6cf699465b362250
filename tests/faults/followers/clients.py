"""The librdkafka counterparts of Clients.java. The arguments are the settings as JSON, a topic and the names of the applications."""

import importlib
import itertools
import json
import os
import sys
import threading
import time
from typing import Any

PARTITIONS = 2
# The scenario installs this package, so the type check does not have it.
kafka: Any = importlib.import_module("confluent_kafka")


class Application:
    def __init__(self, settings: dict[str, str], topic: str, name: str) -> None:
        self.settings = {**settings, "client.id": name}
        self.topic = topic
        self.name = name
        self.numbers = itertools.count()

    def supervise(self) -> None:
        while True:
            try:
                if "idempotent" in self.name:
                    self.produce()
                else:
                    self.consume()
            except kafka.KafkaException as error:
                self.print("exited", error)
                time.sleep(1)

    def produce(self) -> None:
        """Continues after each failed send, unless it is not authorized or the error is fatal."""
        producer = kafka.Producer({**self.settings, "enable.idempotence": True})

        def on_delivery(error: Any, record: Any) -> None:
            if error is None:
                self.print("acknowledged", record.value().decode())
            elif error.code() == kafka.KafkaError.TOPIC_AUTHORIZATION_FAILED:
                raise kafka.KafkaException(error)
            else:
                self.print("failed", error.name())

        while True:
            number = next(self.numbers)
            producer.produce(self.topic, f"{self.name}-{number}", self.name, partition=number % PARTITIONS, on_delivery=on_delivery)
            time.sleep(0.2)
            producer.poll(0)

    def consume(self) -> None:
        protocol = "consumer" if "kip848" in self.name else "classic"
        consumer = kafka.Consumer({**self.settings, "group.id": f"tm-{self.name}", "group.protocol": protocol, "auto.offset.reset": "earliest"})
        try:
            if "assign" in self.name:
                consumer.assign([kafka.TopicPartition(self.topic, partition) for partition in range(PARTITIONS)])
            else:
                consumer.subscribe([self.topic])
            while True:
                self.poll(consumer)
        finally:
            # Without a reachable coordinator this takes long, and a supervisor would have killed the process.
            threading.Thread(target=consumer.close).start()

    def poll(self, consumer: Any) -> None:
        records = consumer.consume(1_000, 0.5)
        errors = [record.error() for record in records if record.error()]
        for record in records:
            if not record.error():
                self.print("received", record.value().decode())
        if errors:
            raise kafka.KafkaException(errors[0])

        if records:
            self.print_cluster(consumer)

    def print_cluster(self, consumer: Any) -> None:
        """Only the judge needs this, so a failure does not end the application."""
        try:
            brokers = consumer.list_topics(self.topic, timeout=1).brokers
        except kafka.KafkaException:
            return
        for broker in brokers.values():
            self.print("reads-from", broker.port)

    def print(self, event: str, detail: object) -> None:
        os.write(1, f"event\t{self.name}\t{event}\t{time.time() * 1000:.0f}\t{detail}\n".encode())


if __name__ == "__main__":
    for application in sys.argv[3:]:
        threading.Thread(target=Application(json.loads(sys.argv[1]), sys.argv[2], application).supervise).start()
