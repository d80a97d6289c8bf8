// Package jetstream tests package outbox/jetstream against NATS servers that run in the test binary.
package jetstream
