"""Runs a program whose confluent-kafka clients get further configs.

Arguments: CONFIGS PROGRAM ARGUMENT…, where CONFIGS is a JSON object.
"""

import json
import runpy
import sys

import confluent_kafka

further = json.loads(sys.argv[1])
producer, consumer = confluent_kafka.Producer, confluent_kafka.Consumer
confluent_kafka.Producer = lambda config: producer(config | further)
confluent_kafka.Consumer = lambda config: consumer(config | further)
sys.argv = sys.argv[2:]
runpy.run_path(sys.argv[0], run_name="__main__")
