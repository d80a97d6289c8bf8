// Package e2e tests features end to end through App, as an application uses them. The tests of App's own registration,
// Run and Send are in the root package.
package e2e
