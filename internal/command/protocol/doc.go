// Package protocol defines what stores and workers exchange: pages of the log and the outbox, partitions, and the stored
// form of headers. It imports no database driver.
package protocol
