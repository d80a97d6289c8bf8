// Package routers runs one contract against an order service on commandhttp, chi, Gin, Echo, Huma and Connect, and
// calls such a service from a page in Chromium, also through nginx. Its files hold the listings of docs/guides/own-router.md.
package routers
