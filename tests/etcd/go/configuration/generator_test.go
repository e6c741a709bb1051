package configuration

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"unicode/utf16"
)

// setting has a value, and a decoy that changes the behavior if it is taken instead.
type setting struct{ section, key, value, decoy string }

const clientSection, peerSection = "client-transport-security", "peer-transport-security"

// generator writes a configuration whose meaning it does not know: etcd decides that.
type generator struct {
	*rand.Rand
	*setup
	anchors []string
	// Whether the configuration has something that makes Coracle stricter than etcd on purpose.
	mayBeStricter bool
}

func (g *generator) pick(from ...string) string { return from[g.IntN(len(from))] }

func (g *generator) settings() []setting {
	scheme, peer := g.pick("https", "https", "https", "http"), g.pick("https", "http")+"://"+g.peer
	name, client, metrics := g.pick("a", "b"), scheme+"://"+g.client, g.pick(scheme, "http")+"://"+g.metrics
	fixed := func(section, key, value string) setting { return setting{section, key, value, value} }
	// A decoy URL has the same address, so that no server listens on a port that is not reserved.
	all := []setting{
		{"", "listen-client-urls", client, strings.Replace(metrics, g.metrics, g.client, 1)},
		fixed("", "advertise-client-urls", client), fixed("", "listen-metrics-urls", metrics),
		fixed("", "listen-peer-urls", peer), fixed("", "initial-advertise-peer-urls", peer),
		fixed("", "name", name), fixed("", "initial-cluster", name+"="+peer), fixed("", "logger", "zap"),
		fixed(clientSection, "cert-file", g.cert), fixed(clientSection, "key-file", g.key),
		fixed(peerSection, "cert-file", g.cert), fixed(peerSection, "key-file", g.key),
		{peerSection, "trusted-ca-file", g.ca, g.otherCA},
	}
	optional := []setting{
		{"", "data-dir", "data", g.pick("decoy", "")},
		{"", "host-whitelist", "listed.localhost", "127.0.0.1"},
		{"", "max-request-bytes", g.pick("4096", "0x1000", "010000"), "1000000"},
		{clientSection, "auto-tls", "true", "false"}, {peerSection, "auto-tls", "true", "false"},
	}
	switch g.IntN(5) {
	case 0:
	case 1, 2:
		all = append(all, setting{clientSection, "trusted-ca-file", g.ca, ""})
	default:
		all = append(all, setting{clientSection, "trusted-ca-file", g.ca, g.otherCA})
		optional = append(optional, setting{clientSection, "client-cert-auth", "true", "false"})
	}
	for _, one := range optional {
		if g.IntN(3) > 0 {
			all = append(all, one)
		}
	}
	g.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

func (g *generator) generate() {
	if g.IntN(4) == 0 {
		g.commandLine()
		return
	}
	g.files["etcd.yml"] = g.encode(g.file())
	if g.IntN(2) == 0 {
		g.commandLine()
	}
	flag := g.pick("--config-file=etcd.yml", "--config-file=", "--name=c")
	g.flags = append(g.flags, flag)
	if strings.HasSuffix(flag, ".yml") {
		g.variables = append(g.variables, "ETCD_CONFIG_FILE="+g.pick("", "missing.yml"))
	} else {
		g.variables = append(g.variables, "ETCD_CONFIG_FILE=etcd.yml")
	}
}

func (g *generator) commandLine() {
	for _, s := range g.settings() {
		if s.section == peerSection {
			s.key = "peer-" + s.key
		}
		flag, variable := g.pick("-", "--")+s.key+"=", strings.ToUpper(strings.ReplaceAll(s.key, "-", "_"))+"="
		switch g.IntN(4) {
		case 0:
			g.flags = append(g.flags, flag+s.value)
		case 1:
			g.flags = append(g.flags, flag+s.decoy, flag+s.value)
		case 2:
			g.variables = append(g.variables, "ETCD_"+variable+s.value)
			if s.key == "trusted-ca-file" {
				g.flags = append(g.flags, flag+s.decoy)
			}
		default:
			misspelled := g.pick(strings.ToLower(variable), "EXPERIMENTAL_"+variable)
			g.variables = append(g.variables, "ETCD_"+variable+s.value, "ETCD_"+misspelled+s.decoy)
		}
	}
}

func (g *generator) anchor(value string) string {
	name := fmt.Sprint("x", len(g.anchors))
	g.anchors = append(g.anchors, name+": &"+name+" "+value)
	return "*" + name + " "
}

func (g *generator) scalar(value string) string {
	switch {
	case value == "":
		return g.pick("''", "~", "Null", "!!null ''")
	case value == "true":
		return g.pick("true", "yes", "On", "Y", "!!bool 'TRUE'")
	case value == "false":
		return g.pick("false", "NO", "off", "n")
	case strings.Trim(value, "0123456789x") == "":
		return value
	case g.IntN(8) == 0:
		return g.anchor(g.pick(value, ">-\n  "+value, "|-\n  "+value))
	}
	return fmt.Sprintf(g.pick("'%s'", "%q", "!!str %q", "!local '%s'"), value)
}

// entries writes a setting as one or two entries of a mapping.
func (g *generator) entries(s setting) []string {
	entry := func(value string) string {
		key := g.pick(s.key, s.key, s.key, strings.ToUpper(s.key), `"`+s.key+`"`, strings.Replace(s.key, "s", "ſ", 1))
		return key + ": " + g.scalar(value)
	}
	// The ports are always set plainly too, so that a server which drops merge keys does not use the default ones.
	if s.value == s.decoy {
		return []string{s.key + ": " + g.scalar(s.value)}
	}
	one, other := entry(s.value), entry(s.decoy)
	if s.key == "listen-client-urls" {
		other = s.key + ": " + g.scalar(s.decoy)
	} else if g.IntN(3) == 0 {
		return []string{g.pick(one, "<<: {"+one+"}", "<<: [{"+one+"}, "+g.anchor("{"+other+"}")+"]")}
	}
	if g.IntN(2) == 0 {
		one = g.pick("<<", "<<", "!!merge <<", "'<<'") + ": " + g.anchor("{"+one+"}")
	}
	return [][]string{{one, other}, {other, one}}[g.IntN(2)]
}

func (g *generator) file() string {
	sections := map[string][]string{}
	for _, s := range g.settings() {
		sections[s.section] = append(sections[s.section], g.entries(s)...)
		if s.value != s.decoy && g.IntN(5) == 0 {
			wrong := map[string]string{"": clientSection}[s.section]
			sections[wrong] = append(sections[wrong], s.key+": "+g.scalar(s.decoy))
			g.mayBeStricter = g.mayBeStricter || s.section == peerSection && s.key == "trusted-ca-file"
		}
	}
	lines := sections[""]
	for _, section := range []string{clientSection, peerSection} {
		entries := sections[section]
		if g.IntN(4) == 0 {
			lines, entries = append(lines, strings.ToUpper(section)+": {"+entries[0]+"}"), entries[1:]
		}
		next := g.pick("\n", "\n", " # comment\n", " # comment\u0085") + "  "
		text := section + ":" + g.pick(" {"+strings.Join(entries, ", ")+"}", next+strings.Join(entries, next))
		lines = [][]string{append([]string{text}, lines...), append(lines, text)}[g.IntN(2)]
	}
	switch g.IntN(12) {
	case 0, 1:
		lines = append(lines, "PeerTLSInfo: {CRLFile: "+g.crl+"}")
		g.mayBeStricter = true
	case 2:
		lines = append(lines, "ClientTLSInfo: {AllowedHostname: localhost}")
		g.mayBeStricter = true
	}
	return g.pick("", "---\n", "%YAML 1.1\n---\n") + strings.Join(append(g.anchors, lines...), "\n") +
		g.pick("", "\n", "\n...\n", "\n---\ndata-dir: second\n")
}

func (g *generator) encode(text string) string {
	text = strings.ReplaceAll(text, "\n", g.pick("\n", "\n", "\r\n", "\r"))
	if g.IntN(6) > 0 {
		return g.pick("", "\ufeff") + text
	}
	order := []binary.ByteOrder{binary.LittleEndian, binary.BigEndian}[g.IntN(2)]
	bytes, _ := binary.Append(nil, order, utf16.Encode([]rune("\ufeff"+text)))
	return string(bytes)
}
