// Package testkit groups the fixtures and helpers of tests.
//
// These packages may import anything but package checks. Only tests, programs and the public test kits import them.
//
//   - pgtest: a database for each test.
//   - pgserver: finding or starting a PostgreSQL server.
//   - pgcontainer: starting one with testcontainers.
//   - pgcontainer/helper: the program that does so for pgserver.
//   - testscale: the size of long tests.
//   - livetest: running workers and child processes.
//   - apptest: a small order domain, and helpers that run an App.
//   - banktest: the workload of the tests of hot accounts.
//   - trickletest: two Apps at a low rate.
//   - mirrortest: a target for mirrors.
//   - decimaltest: a decimal that encodes as shopspring's does.
//   - kittest: calling a test kit from a testable example.
//   - cmptest: the comparison rules that the test kits share.
//   - shapetest: comparing stored types with a golden file.
package testkit
