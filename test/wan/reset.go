package wan

import "encoding/binary"

// TCP header layout and flags.
const (
	tcpHeader = 20
	flagSYN   = 0x02
	flagRST   = 0x04
	flagACK   = 0x10
)

// resetFor returns the packet with which a closed port responds to a TCP packet (RFC 9293, section
// 3.10.7.1), or nil if there is no response.
func resetFor(packet []byte) []byte {
	if kindOf(packet) != TCP {
		return nil
	}
	in := packet[min(int(packet[0]&0x0f)*4, len(packet)):]
	if len(in) < tcpHeader || in[13]&flagRST != 0 {
		return nil
	}
	reset := make([]byte, minHeader+tcpHeader)
	ip, out := reset[:minHeader], reset[minHeader:]
	ip[0], ip[3], ip[8], ip[protocolOffset] = 0x45, byte(len(reset)), 64, protocolTCP
	copy(ip[12:16], packet[16:20]) // swap the source and destination addresses
	copy(ip[16:20], packet[12:16])
	binary.BigEndian.PutUint16(ip[10:], checksum(0, ip))

	copy(out[0:2], in[2:4]) // swap the source and destination ports
	copy(out[2:4], in[0:2])
	out[12], out[13] = tcpHeader/4<<4, flagRST
	if in[13]&flagSYN != 0 {
		out[13] |= flagACK
		binary.BigEndian.PutUint32(out[8:], binary.BigEndian.Uint32(in[4:])+1)
	}
	if in[13]&flagACK != 0 {
		copy(out[4:8], in[8:12])
	}
	binary.BigEndian.PutUint16(out[16:], checksum(protocolTCP+tcpHeader, reset[12:])) // the TCP checksum also covers the IP pseudo-header
	return reset
}

// checksum returns the Internet checksum of data, starting from the given partial sum. The length
// of data must be even.
func checksum(sum uint32, data []byte) uint16 {
	for i := 0; i < len(data); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(data[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
