// Package inboxworker runs the inboxes that package inbox declares. That package lists the guarantees.
package inboxworker
