// Package gorm tests commands in the transactions of GORM, of a traced pgx driver and of lib/pq.
package gorm
