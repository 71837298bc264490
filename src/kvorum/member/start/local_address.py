"""The local address of connections to other members, for the feature gate ``SetMemberLocalAddr``.

A machine with several addresses otherwise uses the one that the kernel prefers, and a member with a
certificate for one address is then refused. Source of behaviour: etcd ``embed.Config.InferLocalAddr``.
"""

import ipaddress

from kvorum.config.settings import Config
from kvorum.telemetry.logging import Logger


def choose_local_address(config: Config, log: Logger) -> str:
    """Return the first IP address among the advertised peer URLs that other machines can reach.

    Returns an empty string if the feature is off or there is no such address: the kernel then chooses.
    """
    if not config.features.is_enabled("SetMemberLocalAddr"):
        return ""
    urls = {"advertise-peer-urls": [str(url) for url in config.advertise_peer_urls]}
    log.info("searching for a suitable member local address in AdvertisePeerURLs", urls)
    for url in config.advertise_peer_urls:
        try:
            address = ipaddress.ip_address("" if url.is_unix else url.host)
        except ValueError:
            continue  # a name
        if not address.is_loopback and not address.is_unspecified:
            log.info("setting member local address", {"LocalAddr": str(address)})
            return str(address)
    log.warn("unable to set a member local address due to lack of suitable local addresses", urls)
    return ""
