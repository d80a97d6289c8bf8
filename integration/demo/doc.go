// Package demo runs examples/demo as a process, drives its console in headless Chromium, and checks its metrics with
// Prometheus. It also drives the live page of examples/ledger. All servers listen on 127.0.0.1.
//
// DAYBOOK_SCREENSHOTS names a directory for screenshots of every page, in light and dark. DAYBOOK_CHROMIUM names the
// browser, if it is not chromium on PATH.
package demo
