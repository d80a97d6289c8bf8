// Package rabbitmq tests package outbox/rabbitmq against RabbitMQ.
package rabbitmq
