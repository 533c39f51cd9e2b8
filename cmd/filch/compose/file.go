package compose

import (
	_ "embed"
	"fmt"
	"os"
	"strings"
)

// generatedHeader is the first line of every generated file: a file without it is never overwritten.
const generatedHeader = "# Written by \"filch testbed\". A change here is lost with the next one.\n"

// Shared is the path of the directory that all nodes share.
const Shared = "/files"

// MetricsProfile is the profile with Prometheus and Grafana.
const MetricsProfile = "metrics"

// The images for MetricsProfile. Compose pulls them when the profile is started.
const (
	prometheusImage = "prom/prometheus:v2.53.2"
	grafanaImage    = "grafana/grafana:11.1.4"
)

// nodeTemplate is the format string for the configuration that all nodes share. It grants no unnecessary privileges,
// and allows enough time to leave the cluster, which takes at most ten seconds. %[5]s adds privileges, and %[6]s adds
// volumes.
const nodeTemplate = `x-node: &node
  image: %[1]s
  user: "%[2]s"
  init: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"%[5]s
  stop_grace_period: 15s
  environment:
    FILCH_JOIN_FILE: /run/secrets/join
    FILCH_ACCEPT: exec
    FILCH_CONTROL_LISTEN: 0.0.0.0:%[3]d
  env_file: [token.env]
  secrets: [join]
  working_dir: %[4]s
  volumes: ["./files:%[4]s"%[6]s]
  healthcheck:
    test: [CMD, filch, nodes]
    interval: 15s
    timeout: 10s
    retries: 3
    start_period: 20s
  logging:
    driver: json-file
    options: {max-size: 4m, max-file: "2"}

`

// The additions to nodeTemplate for Plan.Fuse, which lets carried commands see their home node's files. Mounting needs
// SYS_ADMIN even in a user namespace, and creating such a namespace for root needs SETFCAP. The volume is needed
// because an overlay's upper layer cannot be on a container's own file system.
const (
	fusePrivileges = `, "apparmor:unconfined"]
  cap_add: [SYS_ADMIN, SETFCAP]
  devices: [/dev/fuse]`
	fuseVolume = ", /node"
)

// HasFuse reports whether containers on this machine can have /dev/fuse.
func HasFuse() bool {
	_, err := os.Stat("/dev/fuse")
	return err == nil
}

// File returns the compose file. It has no version field, which version 2 calls obsolete and version 1 does not
// need from 1.27 on; profiles need 1.28. The plan must have passed Check.
func (p *Plan) File() []byte {
	var b strings.Builder
	b.WriteString(generatedHeader)
	privileges, volume := "]", ""
	if p.Fuse {
		privileges, volume = fusePrivileges, fuseVolume
	}
	fmt.Fprintf(&b, nodeTemplate, imageOf(p.Project), p.User, controlPort, Shared, privileges, volume)
	b.WriteString("services:\n")
	for _, n := range p.Nodes() {
		p.writeService(&b, &n)
	}
	p.writeMetricsServices(&b)
	b.WriteString("networks:\n")
	for r := 1; r <= p.Racks; r++ {
		p.writeNetwork(&b, fmt.Sprint("rack", r), r)
	}
	p.writeNetwork(&b, backboneNetworkName, backboneThirdOctet)
	fmt.Fprintf(&b, "  outside:\n    name: %s_outside\n\n", p.Project)
	b.WriteString("secrets:\n  join: {file: ./join}\n  token: {file: ./token}\n")
	return []byte(b.String())
}

func (p *Plan) writeService(b *strings.Builder, n *Node) {
	fmt.Fprintf(b, "  %s:\n    <<: *node\n", n.Name)
	if n.number == 1 {
		b.WriteString("    build: .\n") // all nodes share one image, so only the first one builds it
	}
	fmt.Fprintf(b, "    container_name: %s\n    hostname: %s\n    cpus: %s\n", n.Container, n.Name, formatCores(n.CPUs))
	fmt.Fprintf(b, "    command: [\"up\", \"--name\", %q, \"--listen\", \"0.0.0.0:%d\", \"--label\", \"host=%[1]s\", \"--label\", \"rack=%[3]s\", \"--label\", \"zone=%s\"]\n", n.Name, nodePort, n.RackName, n.Zone)
	fmt.Fprintf(b, "    networks:\n      %s: {ipv4_address: %s}\n      %s: {ipv4_address: %s}\n\n", n.composeRackNetwork, n.RackAddr, backboneNetworkName, n.BackboneAddr)
}

// writeNetwork writes a network without address translation, so that no packet leaves the machine. An internal network
// would be more explicit, but the engine drops multicast there, and the nodes need it to find each other.
func (p *Plan) writeNetwork(b *strings.Builder, name string, third int) {
	fmt.Fprintf(b, "  %s:\n    name: %[2]s_%[1]s\n    driver_opts: {com.docker.network.bridge.enable_ip_masquerade: \"false\"}\n    ipam: {config: [{subnet: %[3]s}]}\n", name, p.Project, p.network(third))
}

// writeMetricsServices writes the services of the metrics profile. Their ports are open to this machine only.
// Prometheus runs as the same user as the nodes so that it can read the token, and therefore cannot write to its
// default directory in the image.
func (p *Plan) writeMetricsServices(b *strings.Builder) {
	fmt.Fprintf(b, `  prometheus:
    image: %s
    profiles: [%s]
    user: "%s"
    command: ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/data"]
    tmpfs: ["/data:mode=1777"]
    volumes:
      - ./metrics/prometheus.yml:/etc/prometheus/prometheus.yml:ro
    secrets: [token]
    networks: [backbone, outside]
    ports: ["127.0.0.1:9090:9090"]

  grafana:
    image: %s
    profiles: [%[2]s]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    volumes:
      - ./metrics/grafana/datasources:/etc/grafana/provisioning/datasources:ro
      - ./metrics/grafana/dashboards:/etc/grafana/provisioning/dashboards:ro
    networks: [outside]
    ports: ["127.0.0.1:3000:3000"]

`, prometheusImage, MetricsProfile, p.User, grafanaImage)
}

// Dashboard is filch's dashboard for Grafana, in JSON. It queries the default data source, which in a testbed is its
// Prometheus.
//
//go:embed metrics/dashboard.json
var Dashboard []byte

// Scrape returns the configuration of Prometheus: it reads each node's control API, under the node's name, with
// the token. The plan must have passed Check.
func (p *Plan) Scrape() []byte {
	var b strings.Builder
	b.WriteString(generatedHeader)
	b.WriteString(`global:
  scrape_interval: 2s
scrape_configs:
  - job_name: filch
    authorization: {credentials_file: /run/secrets/token}
    static_configs:
`)
	for _, n := range p.Nodes() {
		fmt.Fprintf(&b, "      - targets: [\"%s:%d\"]\n        labels: {node: %[1]s, rack: %[3]s, zone: %[4]s}\n", n.Name, controlPort, n.RackName, n.Zone)
	}
	return []byte(b.String())
}

// grafanaDataSource tells Grafana where Prometheus is.
const grafanaDataSource = generatedHeader + `apiVersion: 1
datasources:
  - name: testbed
    uid: testbed
    type: prometheus
    url: http://prometheus:9090
    isDefault: true
    jsonData: {timeInterval: 2s}
`

// grafanaDashboards tells Grafana where the dashboard is.
const grafanaDashboards = generatedHeader + `apiVersion: 1
providers:
  - name: filch
    type: file
    options: {path: /etc/grafana/provisioning/dashboards}
`
