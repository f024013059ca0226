// Package wan simulates a wide-area network between test processes. Each [Site] is a network
// namespace. Each pair of sites has a user-space link with a delay, loss rate and bandwidth for each
// direction. Links count their traffic and can be cut. The kernel must support network namespaces and
// TUN devices; traffic control is not needed.
//
// A site has a loopback interface and an interface "wan0" with one IPv4 address, by default
// 10.91.0.<number>. Traffic to a site's own address stays in the kernel. The test process reads all other
// packets from the TUN device and writes them to the destination's device after the delay. There is no
// route between a site and the host's network, so tests dial, listen and start processes through the Site.
//
// Namespaces are anonymous. Concurrent tests can use the same addresses, and a namespace disappears when
// the test process and its children exit, even after a crash.
package wan
