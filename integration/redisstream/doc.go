// Package redisstream tests package outbox/redisstream against Redis.
package redisstream
