// Package e2e tests features through App, as an application uses them. The tests of wiring, running and sending are in
// the root package.
package e2e
