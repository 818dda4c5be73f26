# A workload in the form of the OpenMessaging Benchmark. Pass driver.yaml with --driver.
name: Two topics with two subscriptions each

topics: 2
partitionsPerTopic: 8
keyDistributor: "KEY_ROUND_ROBIN"
messageSize: 512
useRandomizedPayloads: true
randomBytesRatio: 0.5
randomizedPayloadPoolSize: 1000

producersPerTopic: 2
producerRate: 20000
subscriptionsPerTopic: 2
consumerPerSubscription: 2
consumerBacklogSizeGB: 0

warmupDurationMinutes: 1
testDurationMinutes: 2
