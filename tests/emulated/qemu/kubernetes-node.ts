/**
 * A Kubernetes node in a guest, with the real kubelet, kube-proxy, containerd and runc. These change
 * system-wide settings, so they never run on the host. The guest is on the network of the lab's sandbox.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type Cluster, GATEWAY_API, kubernetesProgram } from "../../peers/kubernetes/cluster.ts";
import { run } from "../../network/lab/namespace.ts";
import { assertInSandbox } from "../../network/lab/sandbox.ts";
import { PAUSE_IMAGE } from "./container-images.ts";
import { enabledUnit, Guest, TAP_MAC } from "./guest.ts";

export const NODE_PACKAGES = [
  "apparmor",
  "containerd",
  "containernetworking-plugins",
  "dbus",
  "iproute2",
  "nftables",
  "runc",
];
export const NODE_NAME = "guest";
export const NODE_IP = "198.18.1.10";
/** The sandbox's address, from which the tests send requests. */
export const CLIENT_IP = "198.18.0.1";
/** The path of the conformance suite's echo server on the node. */
export const ECHO_SERVER = "/srv/echo-basic";

/** Creates the node's disk, with the images of a `docker save` file, and its network device. */
export async function createNode(cluster: Cluster, images: string): Promise<Guest> {
  assertInSandbox();
  await run(["ip", "-batch", "-"], "tuntap add guest mode tap\nlink set guest master wan up");
  return await Guest.create({
    packages: NODE_PACKAGES,
    tap: "guest",
    memoryMib: 3072,
    files: {
      "/srv/images.tar": { copyOf: images },
      [ECHO_SERVER]: { copyOf: join(GATEWAY_API, "bin/echo-basic") },
      "/usr/local/bin/kubelet": { copyOf: kubernetesProgram("kubelet") },
      "/usr/local/bin/kube-proxy": { copyOf: kubernetesProgram("kube-proxy") },
      "/etc/kubernetes/ca.crt": { copyOf: cluster.caFile },
      [KUBECONFIG]: readFileSync(cluster.kubeconfig, "utf8").replace(cluster.caFile, "ca.crt"),
      "/etc/kubernetes/kubelet.json": JSON.stringify(KUBELET_CONFIG),
      "/etc/containerd/config.toml": CONTAINERD_CONFIG,
      "/etc/cni/net.d/pods.conflist": JSON.stringify(POD_NETWORK_CONFIG),
      "/etc/resolv.conf": "",
      "/etc/systemd/network/cluster.network": `[Match]
MACAddress=${TAP_MAC}
[Network]
Address=${NODE_IP}/16
Gateway=${CLIENT_IP}
LinkLocalAddressing=no
IPv6AcceptRA=no
`,
      // The guest's own file would otherwise match the pods' devices too.
      "/etc/systemd/network/guest.network.d/only.conf": "[Match]\nDriver=virtio_net\n",
      "/etc/systemd/system/images.service": IMAGES_UNIT,
      ...enabledUnit("kubelet.service", KUBELET_UNIT),
      ...enabledUnit("kube-proxy.service", KUBE_PROXY_UNIT),
    },
  });
}

const KUBECONFIG = "/etc/kubernetes/kubeconfig";
const IMAGES_UNIT = `[Unit]
Requires=containerd.service
After=containerd.service
ConditionPathExists=/srv/images.tar
[Service]
Type=oneshot
ExecStart=ctr --namespace k8s.io images import /srv/images.tar
ExecStart=rm /srv/images.tar
`;
const KUBELET_UNIT = `[Unit]
Requires=images.service
After=images.service network-online.target
[Service]
ExecStart=kubelet --config /etc/kubernetes/kubelet.json --kubeconfig ${KUBECONFIG} --node-ip ${NODE_IP}
`;
const KUBE_PROXY_UNIT = `[Unit]
After=kubelet.service
[Service]
ExecStart=kube-proxy --kubeconfig ${KUBECONFIG} --proxy-mode nftables
`;
const KUBELET_CONFIG = {
  apiVersion: "kubelet.config.k8s.io/v1beta1",
  kind: "KubeletConfiguration",
  cgroupDriver: "systemd",
  // Tests run commands in containers through the kubelet's API, from the guest's shell.
  address: "127.0.0.1",
  authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
  authorization: { mode: "AlwaysAllow" },
};
const CONTAINERD_CONFIG = `version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "${PAUSE_IMAGE}"
cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.SystemdCgroup = true
`;
const POD_NETWORK_CONFIG = {
  cniVersion: "1.0.0",
  name: "pods",
  plugins: [
    {
      type: "bridge",
      isDefaultGateway: true,
      ipam: { type: "host-local", subnet: "10.244.0.0/24" },
    },
  ],
};
