# A driver in the form of the OpenMessaging Benchmark, for one broker that syncs each record.
name: One broker
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver

replicationFactor: 1
topicConfig: |
  flush.messages=1
commonConfig: |
  bootstrap.servers=localhost:9092
producerConfig: |
  acks=all
  linger.ms=2
  batch.size=262144
consumerConfig: |
  enable.auto.commit=false
  max.partition.fetch.bytes=4194304
