// Package kafka tests package outbox/kafka against an in-process fake of a Kafka cluster.
package kafka
