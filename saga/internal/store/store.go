// Package store owns the saga tables and the stored forms of their contents.
package store
