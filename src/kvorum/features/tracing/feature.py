"""The entry point of tracing."""

from kvorum.config.settings import MILLION, Config
from kvorum.features.tracing.traces import Traces, open_traces
from kvorum.runtime.services import Services


def install(config: Config, services: Services) -> Traces:
    """Return the interceptor. It needs no node, so that a missing package raises its ImportError early."""
    traces = open_traces(
        config.distributed_tracing_address,
        config.distributed_tracing_service_name,
        config.distributed_tracing_instance_id,
        config.distributed_tracing_sampling_rate / MILLION,
    )
    services.add("tracing", stop=traces.stop)
    return traces
