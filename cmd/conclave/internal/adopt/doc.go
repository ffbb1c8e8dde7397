// Package adopt has "conclave adopt", which moves a server's plaintext credentials into Conclave.
package adopt

const short = "Move this server's plaintext credentials into Conclave"
