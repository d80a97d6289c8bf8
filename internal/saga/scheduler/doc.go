// Package scheduler runs the jobs that package schedule declares. That package lists the guarantees.
package scheduler
