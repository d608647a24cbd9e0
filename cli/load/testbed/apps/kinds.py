"""Kinds of Kubernetes objects that need nothing but metadata, and that the API server does not watch by itself.

It has one watch stream for each kind, so a watch of one of these opens a new stream at a member.
"""

from typing import NamedTuple


class Kind(NamedTuple):
    version: str
    name: str
    resource: str

    @property
    def url_path(self) -> str:
        return f"/{'api' if self.version == 'v1' else 'apis'}/{self.version}/namespaces/default/{self.resource}"


KINDS = [
    Kind("rbac.authorization.k8s.io/v1", "Role", "roles"),
    Kind("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies"),
    Kind("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets"),
    Kind("resource.k8s.io/v1", "ResourceClaimTemplate", "resourceclaimtemplates"),
    Kind("v1", "LimitRange", "limitranges"),
    Kind("v1", "ResourceQuota", "resourcequotas"),
]
